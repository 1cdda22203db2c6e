package main

import (
	"errors"

	"github.com/spf13/cobra"

	"github.com/onelease/onelease/machine/serviceset"
)

// confinementFlags are a service's keys allow-network and unconfined, for the plugins that --plugin names.
type confinementFlags struct{ allowNetwork, unconfined bool }

func (f *confinementFlags) add(cmd *cobra.Command) {
	flags := cmd.Flags()
	flags.BoolVar(&f.allowNetwork, "allow-network", false, "let --plugin use the network, which can reveal the machine's address")
	flags.BoolVar(&f.unconfined, "unconfined", false, "let --plugin use the network and all your files, including the keys")
}

// check refuses a flag that would have no effect.
func (f *confinementFlags) check(hasPlugin bool) error {
	switch {
	case hasPlugin:
	case f.allowNetwork:
		return errors.New("--allow-network requires --plugin: in a file, add allow-network = true to the service")
	case f.unconfined:
		return errors.New("--unconfined requires --plugin: in a file, add unconfined = true to the service")
	}
	return nil
}

// program returns the service for a value of --plugin.
func (f *confinementFlags) program(text string) serviceset.Service {
	service := parseProgram(text)
	service.AllowNetwork = f.allowNetwork
	service.Unconfined = f.unconfined
	return service
}
