package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/onelease/onelease/i2p/router/linkaddr"
	"github.com/onelease/onelease/i2p/router/redact"
	"github.com/onelease/onelease/internal/nodename"
	"github.com/onelease/onelease/machine/clustermember"
	"github.com/onelease/onelease/operator/backupfile"
	"github.com/onelease/onelease/operator/setup"
)

const setupLong = `Setup prepares a machine that has the Debian package and a running i2pd 2.54 or later. It makes
that i2pd an edge, takes over its server tunnels with their keys, and starts them as the unit
onelease-up@site. With --proxy or --site it serves a new address instead, and with --definition
the sites of a file as for "onelease apply", which may have plugins or the service sam.

It shows every change, and asks before it applies them; --yes skips the question. Old files are
kept as FILE.before-onelease. If i2pd does not come back, or a site that was taken over is not
served, everything is restored. Running setup again changes nothing.

--cluster makes the machine the first of a cluster. --invite then prints an invitation with the
sites' configuration, which further machines take with --join. Tunnels other than HTTP stay
on their machine unless --share names them. --undo stops Onelease, and returns the sites to
i2pd. Neither direction loses a protection unless --drop names it. See docs/setup.md.

Exit codes: 0 done; 1 failure; 2 nothing was changed: not confirmed, not possible, or invalid usage.`

func setupCommand() *cobra.Command {
	var f setupFlags
	cmd := &cobra.Command{
		Use:   "setup [--cluster HOST:PORT [--join FILE]]",
		Short: "Prepare this machine, and take over the sites of its i2pd",
		Long:  setupLong,
		Example: `  onelease setup
  onelease setup --proxy http://127.0.0.1:8080
  onelease setup --definition sites.toml
  onelease setup --cluster 10.0.0.1:7660 --name east
  onelease setup --invite 2 > invitation
  onelease setup --cluster 10.0.0.2:7660 --name west --join invitation --yes
  onelease setup --restore everything.backup --passphrase-file passphrase
  onelease setup --undo`,
		Args: noArgs,
		RunE: f.run,
	}
	flags := cmd.Flags()
	flags.StringVar(&f.Cluster, "cluster", "", "`host:port` at which other machines reach this one; makes the sites a cluster")
	flags.StringVar(&f.Listen, "listen", "", "with --cluster: `host:port` to listen on, if not that of --cluster")
	flags.StringVar(&f.Name, "name", "", "with --cluster: `name` of this machine; by default a random one")
	flags.StringVar(&f.Join, "join", "", "with --cluster: `file` with an invitation, or with a token for the role node")
	flags.IntVar(&f.invite, "invite", 0, "print an invitation for this `number` of machines, and change nothing")
	flags.StringVar(&f.Proxy, "proxy", "", "`URL` of a server to forward a new address to, instead of taking over i2pd's tunnels")
	flags.StringVar(&f.Site, "site", "", "`directory` of files to serve at a new address, instead of taking over i2pd's tunnels")
	flags.StringVar(&f.Definition, "definition", "", "`file` with the sites to serve, as for onelease apply, instead of taking over i2pd's tunnels")
	flags.StringArrayVar(&f.Skip, "skip", nil, "`name` of a tunnel that stays with i2pd; repeatable")
	flags.StringArrayVar(&f.Drop, "drop", nil, "`name` of a protection that may be lost, as an error gives it; repeatable")
	flags.StringArrayVar(&f.Share, "share", nil, "with --cluster: `name` of a tunnel or site that is not HTTP, and that every machine runs; repeatable")
	flags.BoolVar(&f.follow, "follow-revisions", true, "let onelease apply change this machine; an existing file is changed only if the flag is given")
	flags.StringVar(&f.restore, "restore", "", "`file` of onelease backup, whose sites this machine is to serve")
	flags.StringVar(&f.keys, "keys", "", "with --restore: the first site's key `file`, if the backup lacks it")
	f.secret.add(cmd)
	flags.BoolVar(&f.undo, "undo", false, "stop Onelease, and return the sites to i2pd")
	flags.BoolVar(&f.yes, "yes", false, "apply the changes without asking")
	cmd.AddCommand(linkAddressCommand())
	return cmd
}

const linkAddressLong = `Link-address gives a machine behind a NAT an address from which i2pd accepts connections. The
address is a random local route, and an nftables filter lets nothing connect to it. It lasts until the
next boot. If the machine has one already, only the filter is restored. The address of release 0.7 or
earlier is removed, so first restart the processes that still run such a release.

The package's unit onelease-edge-address runs this command. Without the package, run it as root at each
boot, and whenever a firewall has flushed the nftables rules. It needs Linux, ip and nft.

Exit codes: 0 done; 1 failure; 2 invalid usage.`

func linkAddressCommand() *cobra.Command {
	var undo bool
	cmd := &cobra.Command{
		Use:     "link-address [--undo]",
		Short:   "Add the address that an edge needs behind a NAT",
		Long:    linkAddressLong,
		Example: "  onelease setup link-address",
		Args:    noArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if undo {
				return redact.Error(linkaddr.Remove(cmd.Context()))
			}
			return redact.Error(linkaddr.Add(cmd.Context()))
		},
	}
	cmd.Flags().BoolVar(&undo, "undo", false, "remove the address and its filter")
	return cmd
}

// setupFlags holds the flags of the setup command.
type setupFlags struct {
	setup.Options
	invite        int
	undo, yes     bool
	follow        bool
	restore, keys string
	secret        secretFlags
}

// checkExclusive refuses flags that exclude each other.
func (f *setupFlags) checkExclusive(cmd *cobra.Command) error {
	var sets [][]string
	for _, flag := range []string{"cluster", "listen", "name", "join", "proxy", "site", "skip", "share", "restore", "definition", "follow-revisions"} {
		sets = append(sets, []string{"undo", "invite", flag})
	}
	for _, flag := range []string{"join", "proxy", "site", "skip"} {
		sets = append(sets, []string{"restore", "definition", flag})
	}
	sets = append(sets, []string{"proxy", "site", "skip"}, []string{"proxy", "site", "drop"}, []string{"join", "skip"}, []string{"invite", "drop"})

	for _, flags := range sets {
		if err := atMostOne(cmd, flags...); err != nil {
			return err
		}
	}
	return nil
}

func (f *setupFlags) check(cmd *cobra.Command) error {
	for _, flag := range []string{"keys", "passphrase-file", "passphrase-fd", "identity-file"} {
		if cmd.Flags().Changed(flag) && f.restore == "" {
			return wrongUse(cmd, fmt.Errorf("--%s requires --restore", flag))
		}
	}
	if cmd.Flags().Changed("follow-revisions") {
		f.Follow = &f.follow
	}

	err := f.checkExclusive(cmd)
	switch {
	case err != nil:
		return err
	case f.namesNewMachine() && nodename.CheckNew(f.Name) != nil:
		return checkNewName(cmd, f.Name)
	case f.Join != "" && f.Cluster == "":
		return wrongUse(cmd, errors.New("--join requires --cluster: give the host:port at which other machines reach this one"))
	case len(f.Share) > 0 && f.Cluster == "":
		return wrongUse(cmd, errors.New("--share requires --cluster"))
	case cmd.Flags().Changed("invite") && (f.invite < 1 || f.invite > 8):
		return wrongUse(cmd, fmt.Errorf("--invite %d: want 1 to 8", f.invite))
	case f.Site != "":
		f.Site, err = filepath.Abs(f.Site)
	}
	return err
}

// namesNewMachine reports whether --name is for a machine that has none yet.
func (f *setupFlags) namesNewMachine() bool {
	if f.Name == "" || f.restore != "" {
		return false
	}
	_, dir, _ := setup.Prepared() // the plan reports the error
	return dir == "" || !clustermember.Is(dir)
}

func (f *setupFlags) run(cmd *cobra.Command, _ []string) error {
	if err := f.check(cmd); err != nil {
		return err
	}
	host, err := setup.Local()
	if err != nil {
		return usageError{err}
	}
	if f.invite > 0 {
		return f.printInvitation(cmd, host)
	}
	if err := f.readBackup(cmd); err != nil {
		return usageError{err}
	}
	if f.Restore != nil {
		defer f.Restore.Close()
	}
	plan, err := f.plan(cmd.Context(), host)
	if err != nil {
		return usageError{err}
	}
	out := cmd.OutOrStdout()
	if plan.Empty() {
		fmt.Fprintln(out, "Nothing to change.")
		plan.DescribeNotes(out)
		return plan.Apply(cmd.Context(), out)
	}
	plan.Describe(out)
	if err := confirmPlan(cmd, f.yes); err != nil {
		return usageError{err}
	}
	signal.Ignore(syscall.SIGHUP, syscall.SIGPIPE) // a lost SSH session must not leave the work half done
	fmt.Fprintln(out)
	return plan.Apply(cmd.Context(), out)
}

// readBackup opens the file of --restore, if there is one.
func (f *setupFlags) readBackup(cmd *cobra.Command) error {
	if !cmd.Flags().Changed("restore") {
		return nil
	}
	file, err := backupfile.Read(f.restore)
	if err != nil {
		return err
	}

	keys, secret, err := readBackupSecrets(cmd, file, f.keys, &f.secret)
	f.Restore = &setup.Restore{File: file, FirstKeys: keys, Secret: secret, PassphraseFile: f.secret.passphraseFile}
	return err
}

func (f *setupFlags) plan(ctx context.Context, host *setup.Machine) (*setup.Plan, error) {
	if f.undo {
		return host.PlanUndo(ctx, f.Drop...)
	}
	return host.Plan(ctx, f.Options)
}

func (f *setupFlags) printInvitation(cmd *cobra.Command, host *setup.Machine) error {
	content, err := host.Invite(cmd.Context(), f.invite, cmd.ErrOrStderr())
	if err != nil {
		return err
	}
	restrictOutput(cmd)
	_, err = unescaped(cmd.OutOrStdout()).Write(content)
	return err
}

// confirmPlan returns an error unless the operator accepts the plan.
func confirmPlan(cmd *cobra.Command, yes bool) error {
	if yes {
		return nil
	}
	if !atTerminal() {
		return errors.New("nothing was changed: add --yes to apply this")
	}
	fmt.Fprint(cmd.ErrOrStderr(), "\nApply these changes? [y/N] ")
	answers := make(chan string, 1)
	go func() {
		answer, _ := bufio.NewReader(cmd.InOrStdin()).ReadString('\n') // the end of the input means no
		answers <- strings.ToLower(strings.TrimSpace(answer))
	}()
	select {
	case answer := <-answers:
		if answer == "y" || answer == "yes" {
			return nil
		}
	case <-cmd.Context().Done():
	}
	return errors.New("nothing was changed")
}
