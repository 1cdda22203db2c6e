package main

import (
	"errors"
	"fmt"
	"io"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/onelease/onelease/operator/setup/tunnelconf"
)

func configImportCommand() *cobra.Command {
	var options tunnelconf.Options
	var routers []string
	var edgeAddress edgeAddressFlag
	cmd := &cobra.Command{
		Use:   "import FILE...",
		Short: "Convert the server tunnels of i2pd or Java I2P for onelease up",
		Long: `Import prints a configuration of "onelease up" for the server tunnels in i2pd's tunnels.conf or
tunnels.d, or in Java I2P's i2ptunnel.config or i2ptunnel.config.d. Addresses, ports, tunnel
lengths, access lists and rate limits stay the same, with the source router's defaults.
Tunnels that share keys become one site. No source file is changed.

Every section and option that is not carried over is named on stderr, and in a comment. If a
site would lose a protection, the import fails: --skip leaves that tunnel out, and --drop
accepts the loss, except for what a private site lacks. Tunnels of fewer than two hops always
cause a warning. A Java tunnel with startOnLoad=false is imported only if --include names it.

A tunnel with an encrypted LeaseSet becomes a private site with the same b33 address. It needs
an Onelease router, and --copy-keys for the file of its clients.

Key files are looked for beside FILE, and in /var/lib/i2pd for a FILE in /etc/i2pd. The
configuration refers to them where they are, unless --copy-keys is given.

--router NAME=DIR uses the i2pd with that data directory as an edge, which is recommended for
i2pd 2.54 or later. Without --router the source router is used by I2CP, which is the choice for
Java I2P. --router own embeds a directly connected Onelease router, and --router NAME=FILE takes
the access file of a running one.

Exit codes: 0 imported; 2 not imported, or invalid usage.`,
		Example: `  onelease config import /etc/i2pd/tunnels.conf /etc/i2pd/tunnels.d --router a=/var/lib/i2pd --copy-keys keys > up.toml
  onelease config import ~/.i2p/i2ptunnel.config.d --include 'I2P webserver' > up.toml`,
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 {
				return wrongUse(cmd, errors.New("no file given"))
			}
			return nil
		},
	}
	flags := cmd.Flags()
	flags.StringVar(&options.Dir, "dir", "state", "state `directory` of the new configuration, relative to its file")
	flags.StringArrayVar(&routers, "router", nil, "`name=host:port,role`, name=dir, name=file or own: a router, as for onelease up; repeatable")
	edgeAddress.add(cmd)
	flags.StringVar(&options.DataDir, "data-dir", "", "the source router's `directory`, which has the key files")
	flags.StringVar(&options.CopyKeys, "copy-keys", "", "`directory` to copy the key files to, with mode 0600")
	flags.StringArrayVar(&options.Skip, "skip", nil, "`name` of a tunnel to leave out; repeatable")
	flags.StringArrayVar(&options.Include, "include", nil, "`name` of a tunnel to import although it has startOnLoad=false; repeatable")
	flags.StringArrayVar(&options.Drop, "drop", nil, "`option` whose protection may be lost, as an error names it; repeatable")
	cmd.RunE = func(cmd *cobra.Command, paths []string) (err error) {
		options.Routers, options.OwnRouters, err = parseUpRouters(routers)
		if err != nil {
			return wrongUse(cmd, err)
		}
		if err := edgeAddress.applyToUp(options.OwnRouters); err != nil {
			return wrongUse(cmd, err)
		}
		for i := range options.OwnRouters {
			for _, path := range []*string{&options.OwnRouters[i].Access, &options.OwnRouters[i].Edge} {
				if *path == "" {
					continue
				}
				if *path, err = filepath.Abs(*path); err != nil {
					return err
				}
			}
		}
		result, err := tunnelconf.Import(options, paths...)
		if err != nil {
			return usageError{fmt.Errorf("nothing was imported:\n%w", err)}
		}
		for _, note := range result.Notes {
			fmt.Fprintln(cmd.ErrOrStderr(), "onelease: note:", note)
		}
		_, err = io.WriteString(cmd.OutOrStdout(), result.TOML)
		return err
	}
	return cmd
}
