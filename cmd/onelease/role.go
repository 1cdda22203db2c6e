package main

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/internal/tomlconf"
	"github.com/onelease/onelease/internal/tomlkeys"
	"github.com/onelease/onelease/machine/backendprocess"
	"github.com/onelease/onelease/machine/balancerprocess"
	"github.com/onelease/onelease/machine/frontendprocess"
	"github.com/onelease/onelease/machine/routerprocess"
	"github.com/onelease/onelease/machine/samprocess"
	"github.com/onelease/onelease/machine/supervision"
	"github.com/onelease/onelease/machine/upprocess"
	"github.com/onelease/onelease/monitor/admin"
)

// A role is a long-running command with a configuration file.
type role struct {
	name  string
	short string
	// empty returns a pointer to the role's configuration struct, filled with defaults. check
	// validates the values in such a struct; parsing checks only their types.
	empty func() any
	check func(config any) error
}

// roles lists all roles.
var roles = []role{
	{
		"balancer", "a cluster member that plans and signs LeaseSets",
		func() any { return balancerprocess.Default() },
		func(c any) error { return c.(*balancerprocess.Config).Check() },
	},
	{
		"frontend", "connects one router to a cluster",
		func() any { return frontendprocess.Default() },
		func(c any) error { return c.(*frontendprocess.Config).Check() },
	},
	{
		"backend", "runs the services of a Destination",
		func() any { return new(backendprocess.Config) },
		func(c any) error {
			cfg := *c.(*backendprocess.Config)
			cfg.Plugins = cmp.Or(cfg.Plugins, defaultPlugins())
			if err := cfg.Check(); err != nil {
				return err
			}
			return cfg.CheckConfinement()
		},
	},
	{
		"sam", "a SAM bridge on several routers",
		func() any { return new(samprocess.Config) },
		func(c any) error { return c.(*samprocess.Config).Check() },
	},
	{
		"up", "sites on the routers of one machine",
		func() any { c := upprocess.Default(); return &c },
		func(c any) error {
			cfg := *c.(*upprocess.Config)
			cfg.Plugins = cmp.Or(cfg.Plugins, defaultPlugins())
			if err := cfg.Check(); err != nil {
				return err
			}
			if err := cfg.CheckConfinement(); err != nil {
				return err
			}
			return cfg.CheckKeyMarks()
		},
	},
	{
		"router", "an Onelease router",
		func() any { c := routerprocess.Default(); return &c },
		func(c any) error { return c.(*routerprocess.Config).Check() },
	},
}

func roleNames() (names []string) {
	for _, r := range roles {
		names = append(names, r.name)
	}
	return names
}

// roleByName returns the named role. The error lists all role names.
func roleByName(name string) (*role, error) {
	if i := slices.IndexFunc(roles, func(r role) bool { return r.name == name }); i >= 0 {
		return &roles[i], nil
	}
	return nil, fmt.Errorf("no role %q has a file: the roles are %s", name, strings.Join(roleNames(), ", "))
}

// roleOf returns the role that a file's name begins with, as in sam.toml or backend-2.toml.
func roleOf(path string) (*role, error) {
	name := filepath.Base(path)
	for i, r := range roles {
		if rest, ok := strings.CutPrefix(name, r.name); ok && (rest == "" || strings.ContainsAny(rest[:1], "-_.0123456789")) {
			return &roles[i], nil
		}
	}
	return nil, fmt.Errorf("%s: the name does not begin with a role: give --role %s", path, strings.Join(roleNames(), ", "))
}

// A configFile is a role's --config, and the flags that override it.
type configFile struct {
	keyFlags
	path    string
	doc     *tomlconf.Document // nil without a file
	wasRead bool
}

// add adds --config and a flag for each key. As in keyFlags.add, values points to the role's
// configuration struct.
func (c *configFile) add(cmd *cobra.Command, values any) {
	cmd.Flags().StringVar(&c.path, "config", "", "TOML `file` with the same settings as the flags, which override it; see onelease config example "+cmd.Name())
	c.keyFlags.add(cmd, values)
	if refuser, ok := values.(tomlconf.Refuser); ok {
		cmd.SetFlagErrorFunc(func(cmd *cobra.Command, err error) error { return wrongUse(cmd, withRefusal(err, refuser)) })
	}
}

// withRefusal adds the explanation to an error about an unknown flag, if there is one for the key of that name.
func withRefusal(err error, refuser tomlconf.Refuser) error {
	unknown, ok := errors.AsType[*pflag.NotExistError](err)
	if !ok {
		return err
	}
	if refusal := refuser.Refusal(unknown.GetSpecifiedName()); refusal != nil {
		return fmt.Errorf("%w: %w", err, refusal)
	}
	return err
}

// read fills in a struct from the file, if there is one, and from the flags.
func (c *configFile) read(cmd *cobra.Command, into any) (err error) {
	if c.doc == nil {
		supervision.HoldHangups()
	}
	if c.path != "" {
		c.doc, err = tomlconf.ReadFile(c.path, into)
		if err != nil {
			return wrongUse(cmd, fmt.Errorf("configuration: %w", inFile(c.path, err)))
		}
		for _, warning := range c.doc.Warnings() {
			fmt.Fprintf(cmd.ErrOrStderr(), "onelease: warning: %s: %s\n", c.path, warning)
		}
	}
	c.applyTo(cmd, into)
	if c.wasRead {
		return nil
	}
	c.wasRead = true
	return secureDirs(cmd, into)
}

// A checkedFile is a pointer to a configuration struct that can validate itself.
type checkedFile interface{ Check() error }

// readChecked is like read, but also validates the result.
func (c *configFile) readChecked(cmd *cobra.Command, into checkedFile) error {
	if err := c.read(cmd, into); err != nil {
		return err
	}
	if err := into.Check(); err != nil {
		return wrongUse(cmd, c.locate(cmd, err))
	}
	return nil
}

// reload reads the file into next, and calls reloadCerts unless a changed key needs a restart.
func (c *configFile) reload(cmd *cobra.Command, prev, next checkedFile, reloadCerts func() error) error {
	if err := c.readChecked(cmd, next); err != nil {
		return err
	}
	if err := c.changed(prev, next); err != nil {
		return err
	}
	return reloadCerts()
}

// reloadFunc returns the reload function of a process that started with the configuration prev. The
// function reads the file and flags again, and passes the result to apply unless a changed key
// needs a restart.
func reloadFunc[C any](cmd *cobra.Command, file *configFile, prev *C, read func(*cobra.Command) (C, error), apply func(C) error) func() error {
	return func() error {
		next, err := read(cmd)
		if err == nil {
			err = file.changed(prev, &next)
		}
		if err != nil {
			return err
		}
		return apply(next)
	}
}

// inFile prefixes err with path, unless err already mentions it.
func inFile(path string, err error) error {
	if strings.Contains(err.Error(), path) {
		return err
	}
	return fmt.Errorf("%s: %w", path, err)
}

// locate adds the file's line number to an error about a key, unless the key was set by a flag.
func (c *configFile) locate(cmd *cobra.Command, err error) error {
	key := tomlconf.TopKey(err)
	if c.doc == nil || key == "" || cmd.Flags().Changed(c.flagOf(key)) {
		return err
	}
	return inFile(c.path, c.doc.Locate(err))
}

// changed returns an error if prev and next differ in keys that need a restart. The error lists
// those keys. Both arguments point to the role's configuration struct.
func (c *configFile) changed(prev, next any) error {
	keys := tomlkeys.Changed(c.keys, reflect.ValueOf(prev).Elem(), reflect.ValueOf(next).Elem())
	if len(keys) == 0 {
		return nil
	}
	return fmt.Errorf("%s: %s: %w", c.path, strings.Join(keys, ", "), upprocess.ErrRestart)
}

// keyFlags defines a flag for each non-table key in a role's configuration file. The flag has the
// key's name, description and default.
type keyFlags struct {
	keys   []tomlkeys.Key
	values reflect.Value // the struct that receives the flags' values
}

// add adds the flags. The values argument points to the role's configuration struct, whose fields
// hold the defaults that --help shows.
func (k *keyFlags) add(cmd *cobra.Command, values any) {
	k.keys = tomlkeys.Keys(values)
	k.values = reflect.ValueOf(values).Elem()
	for _, key := range k.keys {
		if key.Flag != "-" && key.Table == nil {
			addKeyFlag(cmd, &key, tomlkeys.Field(k.values, key.Name))
		}
	}
}

func addKeyFlag(cmd *cobra.Command, key *tomlkeys.Key, field reflect.Value) {
	usage := strings.Replace(key.Comment, key.Value, "`"+key.Value+"`", 1)
	if key.Value == "" {
		usage = key.Comment
	}
	if field.IsZero() && key.Default != "" && key.Default != "false" {
		usage += " (default " + strings.Trim(key.Default, `"[]`) + ")"
	}
	flags := cmd.Flags()
	switch into := field.Addr().Interface().(type) {
	case *backend.Duration:
		flags.DurationVar((*time.Duration)(into), key.Flag, time.Duration(*into), usage)
	case *string:
		flags.StringVar(into, key.Flag, *into, usage)
	case *bool:
		flags.BoolVar(into, key.Flag, *into, usage)
	case *int:
		flags.IntVar(into, key.Flag, *into, usage)
	case *uint32:
		flags.Uint32Var(into, key.Flag, *into, usage)
	case *[]string:
		addListFlag(cmd, key, into, usage)
	default:
		panic(fmt.Sprintf("no flag for the key %s, a %T", key.Name, into))
	}
}

// addListFlag adds a repeatable flag. Lists of names may also be separated by commas.
func addListFlag(cmd *cobra.Command, key *tomlkeys.Key, into *[]string, usage string) {
	if key.Value == "names" {
		cmd.Flags().StringSliceVar(into, key.Flag, nil, usage+", separated by commas; repeatable")
		return
	}
	cmd.Flags().StringArrayVar(into, key.Flag, nil, usage+"; repeatable")
}

// applyTo sets the fields of config whose flags were given.
func (k *keyFlags) applyTo(cmd *cobra.Command, config any) {
	v := reflect.ValueOf(config).Elem()
	for _, key := range k.keys {
		if key.Flag != "-" && key.Table == nil && cmd.Flags().Changed(key.Flag) {
			tomlkeys.Field(v, key.Name).Set(tomlkeys.Field(k.values, key.Name))
		}
	}
}

// flagOf returns the name of a key's flag.
func (k *keyFlags) flagOf(name string) string {
	for _, key := range k.keys {
		if key.Name == name {
			return key.Flag
		}
	}
	return name
}

// openAdmin listens on the admin address. The endpoint is nil if no address is configured.
func openAdmin(cmd *cobra.Command, addr admin.Address, log *slog.Logger) (*admin.Endpoint, error) {
	endpoint, err := admin.Open(addr.Config("", log))
	return endpoint, startError(cmd, err)
}
