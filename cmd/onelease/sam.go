package main

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/machine/routers"
	"github.com/onelease/onelease/machine/samprocess"
	"github.com/onelease/onelease/machine/supervision"
	"github.com/onelease/onelease/plugins/sambridge"
)

const samLong = `Sam runs a SAM bridge (SAM 3.0 to 3.3) until SIGINT or SIGTERM. SAM programs such as
torrent clients, wallets and chats connect to it unchanged. All routers serve their
Destinations together, and their streams survive the loss of a router. They do not survive
the loss of this machine, even if another bridge has the same keys: for that, run
"onelease up --cluster" with --builtin sam.

--router NAME=DIR names an i2pd 2.54 or later by its data directory, which is recommended.
It becomes the edge of an embedded Onelease router: see "onelease up --help".

Otherwise each --router names a stock router on this machine by its I2CP port, followed by its
roles. A member serves traffic, a publisher stores the LeaseSets of listening sessions
in the netDB, and a refuge takes the peers that no other router can serve after a loss.
The default role is member; a single router is also the publisher. Use at least two
members and one publisher. For Onelease routers, give access files instead: --router
a=FILE (see "onelease router --help").

Routers on other machines are reached through a cluster's frontends that accept guests.
Each --frontend names one by its --guests port, with roles as above. --dir holds the
certificate that "onelease cluster join" obtained with a guest token.

Clients connect to --listen and send datagrams to --udp. On a non-loopback address they
need TLS and a user from --users. "onelease sam user add" creates that file, and SAM's
AUTH ADD and AUTH REMOVE change it while the bridge runs.

Host names are resolved from --hosts files, then from --subscription feeds, and then by
stock routers. Onelease routers have no address book.

--config reads the same settings from a file; flags override it:

  listen = ["127.0.0.1:7656"]
  udp = "127.0.0.1:7655"
  max-sessions-per-user = 10
  [[router]]
  name = "a"
  address = "127.0.0.1:7654"
  roles = ["member"]

"onelease config example sam" prints a file with all keys. SIGHUP reloads the file, the
certificates and the users: either all changes apply, or none.

docs/sam.md describes the features for clients and the effects of multihoming. To try
the bridge on an embedded network, run "onelease demo --sam 127.0.0.1:7656".

Exit codes: 0 stopped by a signal; 1 failure; 2 invalid usage.`

func samCommand() *cobra.Command {
	var f samFlags
	cmd := &cobra.Command{
		Use:   "sam --router NAME=HOST:PORT,ROLE",
		Short: "Run a SAM bridge whose sessions are multihomed",
		Long:  samLong,
		Example: `  onelease sam --router a=127.0.0.1:7654,member --router b=127.0.0.1:7664,member --router c=127.0.0.1:7674,publisher
  onelease sam --router a=/var/lib/i2pd
  onelease sam --router a=/var/lib/onelease/router/router.access
  onelease sam --router a=127.0.0.1:7654 --listen 127.0.0.1:17656 --udp none
  onelease sam --config /etc/onelease/sam.toml --listen 10.0.0.5:7656 --tls-cert sam.pem --tls-key sam.key --users sam.users
  onelease sam --dir sam-1 --frontend router-1=10.0.0.5:7671,member --frontend router-2=10.0.0.6:7671,member --frontend router-3=10.0.0.7:7671,publisher
  onelease sam user add alice --users sam.users`,
		Args: noArgs,
		RunE: f.run,
	}
	f.add(cmd)
	cmd.AddCommand(samUserCommand())
	return cmd
}

// samFlags holds the flags of the sam command.
type samFlags struct {
	file        configFile
	values      samprocess.Config
	routers     []string
	edgeAddress edgeAddressFlag
	frontends   []string
	log         logFlag
	json        jsonFlag
}

func (f *samFlags) add(cmd *cobra.Command) {
	f.file.add(cmd, &f.values)
	flags := cmd.Flags()
	flags.StringArrayVar(&f.routers, "router", nil, "`name=host:port,role`: a router's I2CP, and member, publisher or refuge, also inverted or auto; or name=dir of an i2pd edge; repeatable")
	f.edgeAddress.add(cmd)
	flags.StringArrayVar(&f.frontends, "frontend", nil, "`name=host:port,role`: a frontend's --guests, and member or publisher; repeatable")
	f.log.add(cmd)
	f.json.add(cmd)
}

func (f *samFlags) run(cmd *cobra.Command, _ []string) error {
	cfg, err := f.config(cmd)
	if err != nil {
		return err
	}
	b, err := samprocess.New(cfg)
	if err != nil {
		return startError(cmd, err)
	}
	if err := f.json.show(cmd, samView{b.Addrs(), b.UDPAddr(), nil}); err != nil {
		return errors.Join(err, b.Close())
	}
	reload := reloadFunc(cmd, &f.file, &cfg, f.config, b.Reload)
	markStarted(cmd)
	defer supervision.Serve(cmd.Context(), b.Watch, &b.LastReload, "certificates and users", reload, cfg.Logger, 0)()
	cfg.Logger.Info("SAM bridge started", "sam", b.Addrs(), "udp", b.UDPAddr(), "routers", len(cfg.Routers)+len(cfg.OwnRouters)+len(cfg.Frontends))
	defer cfg.Logger.Info("SAM bridge stopped")
	return b.Run(cmd.Context())
}

// config reads the configuration file, applies the flags, and validates the result.
func (f *samFlags) config(cmd *cobra.Command) (cfg samprocess.Config, err error) {
	if err = f.file.read(cmd, &cfg); err != nil {
		return cfg, err
	}
	for _, text := range f.routers {
		if own, ok := samprocess.ParseOwnRouter(text); ok {
			cfg.OwnRouters = append(cfg.OwnRouters, own)
			continue
		}
		r, err := routers.Parse(text)
		if err != nil {
			return cfg, wrongUse(cmd, err)
		}
		cfg.Routers = append(cfg.Routers, r)
	}
	if err := f.edgeAddress.applyToSAM(cfg.OwnRouters); err != nil {
		return cfg, wrongUse(cmd, err)
	}
	for _, text := range f.frontends {
		r, err := samprocess.ParseFrontend(text)
		if err != nil {
			return cfg, wrongUse(cmd, err)
		}
		cfg.Frontends = append(cfg.Frontends, r)
	}
	if err := cfg.Check(); err != nil {
		return cfg, asUsageError(cmd, f.file.locate(cmd, err), samprocess.ErrConfig)
	}
	cfg.Logger, err = f.log.logger(cmd)
	return cfg, err
}

// A samView holds the addresses of a bridge, and the host names of known sites.
type samView struct {
	SAM []string `json:"sam"`
	UDP string   `json:"udp,omitempty"`
	// Names maps the host names in an embedded network to their b32 addresses.
	Names map[string]string `json:"names,omitempty"`
}

func (v samView) text(w io.Writer) {
	fmt.Fprintf(w, "SAM 3.3 at %s", strings.Join(v.SAM, ", "))
	if v.UDP != "" {
		fmt.Fprintf(w, ", datagrams at %s", v.UDP)
	}
	fmt.Fprintln(w, ".")
	if len(v.Names) == 0 {
		return
	}
	fmt.Fprintln(w, "Sites on the embedded network:")
	for _, name := range slices.Sorted(maps.Keys(v.Names)) {
		fmt.Fprintf(w, "  %-16s %s\n", name, v.Names[name])
	}
}

// maxPassword is the maximum length of a password, in bytes.
const maxPassword = 4096

func samUserCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "user",
		Short: "Manage the users of a SAM bridge",
		Long: `User edits the --users file of "onelease sam" while no bridge uses it. On a running
bridge, an administrator uses SAM's AUTH ADD and AUTH REMOVE instead. The first user in
a file is an administrator. The file stores only hashes of passwords.`,
		Example: `  onelease sam user add alice --users sam.users           # asks for the password
  onelease sam user list --users sam.users`,
	}
	return group(cmd, samUserAddCommand(), samUserRemoveCommand(), samUserListCommand())
}

// usersFlag adds --users, the file that all these commands work on.
func usersFlag(cmd *cobra.Command) *string {
	return cmd.Flags().String("users", "", "`file` with the users")
}

// openUsers opens the file of --users.
func openUsers(cmd *cobra.Command, path string) (*sambridge.Users, error) {
	if err := requireFlag(cmd, "users", "name the file with the users"); err != nil {
		return nil, err
	}
	return sambridge.OpenUsers(path)
}

func samUserAddCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "add NAME --users FILE",
		Short: "Add a user",
		Long: `Add adds a user. The password is read from a prompt, from stdin, or from a file that
only its owner may read. It is never taken from the command line, which other users can
see.`,
		Example: `  onelease sam user add alice --users sam.users
  onelease sam user add bob --users sam.users < password`,
		Args: oneArg("user's name"),
	}
	path := usersFlag(cmd)
	file := cmd.Flags().String("password-file", "", "`file` with the password")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if err := checkNewName(cmd, args[0]); err != nil {
			return err
		}
		users, err := openUsers(cmd, *path)
		if err != nil {
			return err
		}
		password, err := readPassword(cmd, *file)
		if err != nil {
			return err
		}
		defer clear(password)
		return users.Add(args[0], string(password))
	}
	return cmd
}

// readPassword reads a password from the file at path or from stdin, or prompts for it twice.
func readPassword(cmd *cobra.Command, path string) ([]byte, error) {
	switch {
	case path != "":
		text, err := userfile.ReadSecret(path, "password")
		if err != nil {
			return nil, fmt.Errorf("password: %w", err)
		}
		return []byte(text), nil
	case atTerminal():
		return promptNewPassword(cmd)
	}
	text, err := io.ReadAll(io.LimitReader(cmd.InOrStdin(), maxPassword))
	if err != nil {
		return nil, fmt.Errorf("password: %w", err)
	}
	return userfile.TrimNewlines(userfile.Text(text)), nil
}

func promptNewPassword(cmd *cobra.Command) ([]byte, error) {
	text, err := prompt(cmd, "Password: ")
	if err != nil {
		return nil, err
	}
	repeated, err := prompt(cmd, "Repeat the password: ")
	if err != nil {
		return nil, err
	}
	defer clear(repeated)
	if !bytes.Equal(text, repeated) {
		return nil, errors.New("the two passwords differ: nothing was changed, try again")
	}
	return text, nil
}

func samUserRemoveCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:     "remove NAME --users FILE",
		Short:   "Remove a user",
		Long:    `Remove removes a user. The only administrator cannot be removed while there are others.`,
		Example: `  onelease sam user remove alice --users sam.users`,
		Args:    oneArg("user's name"),
	}
	path := usersFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		users, err := openUsers(cmd, *path)
		if err != nil {
			return err
		}
		return users.Remove(args[0])
	}
	return cmd
}

func samUserListCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:     "list --users FILE",
		Short:   "Print the users' names",
		Long:    `List prints the names of the users in the file, one per line.`,
		Example: `  onelease sam user list --users sam.users`,
		Args:    noArgs,
	}
	path := usersFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		users, err := openUsers(cmd, *path)
		if err != nil {
			return err
		}
		for _, name := range users.Names() {
			fmt.Fprintln(cmd.OutOrStdout(), name)
		}
		return nil
	}
	return cmd
}
