package main

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/onelease/onelease/i2p/addressbook"
)

func keyRegisterCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "register FILE NAME",
		Short: "Print the signed line that registers a host name",
		Long: `Register prints NAME=DESTINATION#!sig=SIGNATURE. A name service such as reg.i2p or
stats.i2p asks for this line as proof that you hold the key. It is also a valid line
of a hosts.txt file. It contains nothing private, and the command sends it nowhere.`,
		Example: "  onelease key register site.dat example.i2p",
		Args:    twoArgs("file", "name"),
		RunE: func(cmd *cobra.Command, args []string) error {
			keys, _, err := readAnyKeys(cmd, args[0])
			if err != nil {
				return err
			}
			line, err := addressbook.Registration(args[1], keys)
			if err != nil {
				return wrongUse(cmd, err)
			}
			_, err = fmt.Fprintln(cmd.OutOrStdout(), line)
			return err
		},
	}
}
