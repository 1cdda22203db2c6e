package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/onelease/onelease/internal/statedir"
	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/machine/backendprocess"
	"github.com/onelease/onelease/machine/rollout"
	"github.com/onelease/onelease/machine/serviceset"
	"github.com/onelease/onelease/operator/backupfile"
	"github.com/onelease/onelease/operator/manage"
)

// pluginRestore is one run of "plugin restore".
type pluginRestore struct {
	access   controlFlags
	secret   secretFlags
	rollback bool
	revision uint64
	drop     []string

	cmd     *cobra.Command
	control string
	target  backendprocess.RestoreTarget
	created time.Time // of the backup; zero for another source
}

func pluginRestoreCommand() *cobra.Command {
	var r pluginRestore
	cmd := &cobra.Command{
		Use:   "restore NAME FROM --dir DIR",
		Short: "Put a plugin's data back from a backup or a kept copy",
		Long: `Restore replaces a plugin's data. FROM is a file of "onelease backup", an archive of "onelease
plugin backup" or "-" for one on standard input, or a copy that "onelease status" lists. NAME is
the service's name, or SITE/NAME. Run the command on the machine that has the data.

That is a release: the plugin pauses, its present data is kept as a copy, and the same version is
tried on the other data. If that fails, the present data serves again. With --rollback the previous
version is tried instead, for data that the running one must not convert again.

If the site waits because its machine is lost, run the command on the successor. It restores all
of the site's plugins from the backup, and chooses that machine.

Exit codes: 0 the data is in place; 1 it is not; 2 invalid usage.`,
		Example: `  onelease plugin restore app/notes site.backup --passphrase-file passphrase
  onelease plugin restore notes data.before-release-20270104T091500.000Z --rollback --dir site-1`,
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) != 2 || args[0] == "" || args[1] == "" {
				return wrongUse(cmd, errors.New("want the service's name, and a backup, an archive or a copy"))
			}
			return atMostOne(cmd, "rollback", "revision")
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			r.cmd = cmd
			return r.access.withControl(cmd, func(ctx context.Context, control string) error {
				r.control = control
				return r.run(ctx, args[0], args[1])
			})
		},
	}
	r.access.add(cmd)
	r.access.setTimeout(cmd, time.Hour)
	r.secret.add(cmd)
	flags := cmd.Flags()
	flags.Lookup("dir").Usage = "`directory` of onelease up or of a backend"
	flags.Lookup("passphrase-file").Usage = "`file` with the backup's passphrase"
	flags.BoolVar(&r.rollback, "rollback", false, "also return to the plugin's previous version")
	flags.Uint64Var(&r.revision, "revision", 0, "also return to the stored revision with that `number`")
	flags.StringArrayVar(&r.drop, "drop", nil, "`name` of a loss to accept, as an error gives it")
	return cmd
}

func (r *pluginRestore) run(ctx context.Context, name, from string) (err error) {
	r.target, err = backendprocess.AskRestoreTarget(ctx, r.control, name)
	if err != nil {
		return err
	}
	if r.target.Waits && r.changesVersion() {
		return errors.New("the site waits for its data, so no version can be tried: restore without --rollback and --revision first")
	}
	if from == "-" {
		return r.restoreOne(ctx, serviceset.RestoreSource{Archive: r.cmd.InOrStdin()})
	}

	file, err := statedir.Use(from, os.Open)
	if errors.Is(err, fs.ErrNotExist) && from == filepath.Base(from) && strings.HasPrefix(from, "data.") {
		return r.restoreOne(ctx, serviceset.RestoreSource{Copy: from})
	}
	if err != nil {
		return usageError{err}
	}
	defer file.Close()
	return r.restoreFile(ctx, file)
}

func (r *pluginRestore) changesVersion() bool { return r.rollback || r.cmd.Flags().Changed("revision") }

func (r *pluginRestore) restoreFile(ctx context.Context, file *os.File) error {
	info, err := file.Stat()
	if err != nil {
		return err
	}
	if info.IsDir() {
		path, err := filepath.Abs(file.Name())
		if err != nil {
			return err
		}
		return r.restoreOne(ctx, serviceset.RestoreSource{Copy: path})
	}

	content := bufio.NewReader(file)
	start, _ := content.Peek(64) // a shorter file is no backup
	if backupfile.IsBackup(start) {
		return r.restoreBackup(ctx, file.Name())
	}
	return r.restoreOne(ctx, r.showing(content, info.Size()))
}

func (r *pluginRestore) showing(archive io.Reader, size int64) serviceset.RestoreSource {
	return serviceset.RestoreSource{Archive: progressLine{r.cmd.ErrOrStderr()}.reading("Unpacking the data", archive, size)}
}

// restoreOne restores the data of the named plugin alone.
func (r *pluginRestore) restoreOne(ctx context.Context, from serviceset.RestoreSource) error {
	if err := r.restore(ctx, r.target.Service, from); err != nil || !r.target.Waits {
		return err
	}

	others := slices.Concat(r.target.Others, r.target.Named)
	if len(others) == 0 && r.target.Site != "" {
		return r.choose()
	}
	fmt.Fprint(r.cmd.OutOrStdout(), "The site still waits. ")
	if len(others) > 0 {
		fmt.Fprintf(r.cmd.OutOrStdout(), "Put back any data of %s too. ", strings.Join(others, ", "))
	}
	_, err := fmt.Fprintf(r.cmd.OutOrStdout(), "Then run:\n  %s\n", r.chooseLine())
	return err
}

// restoreBackup restores the named plugin from a backup, or all plugins of a site that waits.
func (r *pluginRestore) restoreBackup(ctx context.Context, path string) error {
	file, err := backupfile.Read(path)
	if err != nil {
		return err
	}
	defer file.Close()
	site, err := r.openSite(file)
	if err != nil {
		return startError(r.cmd, fmt.Errorf("%s: %w", path, err))
	}

	r.created = file.Backup.Created
	archives, gaps := site.ArchivesFor(r.target)
	if archives == nil {
		return fmt.Errorf("%s has no data of service %s: give another backup", path, r.target.Service)
	}
	if len(gaps) > 0 && !slices.Contains(r.drop, "data") {
		return usageError{fmt.Errorf("%s is incomplete:\n  %s\nPut back what it lacks, and add --drop data to restore the rest", path, strings.Join(gaps, "\n  "))}
	}

	for _, a := range archives {
		if err := r.restore(ctx, a.Service, r.showing(a.Content, a.Size)); err != nil {
			return err
		}
	}
	if r.target.Waits {
		return r.choose()
	}
	return nil
}

func (r *pluginRestore) openSite(file *backupfile.File) (backupfile.Site, error) {
	if file.IsLocked() {
		_, secret, err := readBackupSecrets(r.cmd, file, "", &r.secret)
		if err == nil {
			_, err = file.Open(nil, secret)
		}
		if err != nil {
			return backupfile.Site{}, err
		}
	}
	return file.Site(r.target.Address)
}

// restore replaces the data of one of the site's plugins.
func (r *pluginRestore) restore(ctx context.Context, service string, from serviceset.RestoreSource) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	out := r.cmd.OutOrStdout()
	mode := r.mode()
	name := path.Join(r.target.Site, service)
	ready := func(written time.Time) error {
		progressLine{r.cmd.ErrOrStderr()}.show("")
		fmt.Fprintf(out, "The data for %s %s.\n", name, describeAge(r.created, written))
		if mode != backendprocess.RestoreWithDeployment {
			return nil
		}
		apply := applyFlags{rollback: r.rollback, revision: r.revision, drop: r.drop, yes: true}
		err := apply.run(ctx, r.cmd, rollout.Client{Control: r.control, Progress: out}, nil)
		time.AfterFunc(commitNoticeTimeout, func() { cancel(errNotReturned) })
		return err
	}

	nameCopies := nameNewCopies(ctx, out, r.control)
	stopNotices := announceSlowStops(ctx, r.cmd.ErrOrStderr(), r.control)
	err := backendprocess.RestoreData(ctx, r.control, name, from, mode, ready)
	stopNotices()
	if mode != backendprocess.RestoreWithDeployment { // that names them itself
		nameCopies()
	}
	if err != nil {
		return err
	}
	_, err = fmt.Fprintf(out, "Restored the data of %s.\n", name)
	return err
}

// commitNoticeTimeout is how long a command waits, after a deployment, to learn that this has used the restored data.
const commitNoticeTimeout = 30 * time.Second

var errNotReturned = errors.New("the revision is in force, but the plugin has not started on the restored data")

func (r *pluginRestore) mode() backendprocess.RestoreMode {
	switch {
	case !r.changesVersion():
		return backendprocess.RestoreOnly
	case r.rollback && !r.target.Deployed:
		return backendprocess.RestoreWithRollback
	}
	return backendprocess.RestoreWithDeployment
}

// choose makes this machine serve the site.
func (r *pluginRestore) choose() error {
	reply, err := manage.ChooseRestored(r.cmd.Context(), r.access.dir, r.target)
	if err != nil {
		return fmt.Errorf("the data is in place, but the site still waits: %w; run: %s", err, r.chooseLine())
	}

	if problem := reply.GetServiceError(); problem != "" {
		fmt.Fprintf(r.cmd.ErrOrStderr(), "%s is not healthy yet: %s\n", r.target.Machine, problem)
	}
	_, err = fmt.Fprintf(r.cmd.OutOrStdout(), "Machine %s is chosen.\n", r.target.Machine)
	return err
}

func (r *pluginRestore) chooseLine() string {
	line := "onelease cluster choose " + r.target.Machine + " --destination " + r.target.Address + " --drop data"
	if r.access.dir != "" && r.target.Site != "" { // a separate backend's certificate cannot choose
		line += " --dir " + userfile.Quote(r.access.dir)
	}
	return line
}
