package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"

	"github.com/onelease/onelease/internal/app/process/backendprocess"
	"github.com/onelease/onelease/internal/lib/plugindata"
	"github.com/onelease/onelease/internal/lib/quantity"
	"github.com/onelease/onelease/internal/lib/tarstream"
)

func pluginBackupCommand() *cobra.Command {
	var access controlFlags
	cmd := &cobra.Command{
		Use:   "backup NAME FILE --dir DIR",
		Short: "Save a consistent copy of a plugin's data as a tar archive",
		Long: `Backup stops a plugin, copies its state directory, and starts the same version again. New
streams wait meanwhile, and open ones are reset after 2 s. The copy is then written to FILE,
which must be new, and appears whole or not at all. With "-" it goes to standard output.

NAME is the service's name in "onelease status", or SITE/NAME. If one machine serves the site
at a time, run the command there.

The archive is not encrypted, and has none of Onelease's keys: "onelease backup" saves those.
docs/plugin-data.md shows a nightly job, and the restore.

Exit codes: 0 the archive is complete; 1 it is not; 2 invalid usage.`,
		Example: `  onelease plugin backup notes notes-$(date +%F).tar --dir site-1
  onelease plugin backup app/notes - --dir site-1 | age -R recipients.txt > notes.tar.age`,
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) != 2 || args[0] == "" || args[1] == "" {
				return wrongUse(cmd, errors.New("want the service's name, and a new file or - for standard output"))
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			defer cancelOnHangup(cmd)()
			return access.withControl(cmd, func(copying context.Context, control string) error {
				b := dataBackup{cmd: cmd, control: control, service: args[0]}
				return b.save(copying, args[1])
			})
		},
	}
	access.add(cmd)
	access.setTimeout(cmd, releaseTimeout)
	cmd.Flags().Lookup("dir").Usage = "`directory` of onelease up or of a backend"
	cmd.Flags().Lookup("timeout").Usage = "how long to wait for the copy; writing the archive has no limit"
	return cmd
}

// A dataBackup is one run of "plugin backup".
type dataBackup struct {
	cmd              *cobra.Command
	control, service string
	archive          *backendprocess.DataArchive // nil until the copy is made
}

// save writes the archive to a new file or to "-". The context limits only the time until the copy is made.
func (b *dataBackup) save(copying context.Context, path string) error {
	out := b.cmd.OutOrStdout()
	if path == "-" {
		if isTerminal(out) {
			return wrongUse(b.cmd, errors.New("standard output is a terminal: redirect it, or give a file"))
		}
		return b.writeTo(copying, out)
	}

	if err := writeNew(path, func(w io.Writer) error { return b.writeTo(copying, w) }); err != nil {
		return err
	}
	warnIfReadable(b.cmd, path)
	_, err := fmt.Fprintf(out, "Saved the data of %s in %s: %s, %s.\n", b.service, path, quantity.Of(b.archive.Files, "file"), quantity.Bytes(b.archive.Bytes))
	return err
}

func (b *dataBackup) writeTo(copying context.Context, w io.Writer) error {
	ctx, cancel := context.WithCancel(b.cmd.Context())
	defer cancel()
	endTimeout := context.AfterFunc(copying, cancel)
	defer endTimeout()

	b.show("Measuring the data")
	stopNotices := announceSlowStops(ctx, b.cmd.ErrOrStderr(), b.control)
	progress := func(copied, total int64) { b.showBytes("Copying the data, while visitors wait", copied, total) }
	err := backendprocess.BackUpData(ctx, b.control, b.service, progress, func(archive *backendprocess.DataArchive) error {
		endTimeout()
		stopNotices()
		b.archive = archive
		return b.transfer(ctx, plugindata.SparingRoom(w, filepath.Dir(b.control)))
	})
	stopNotices()
	b.show("")

	switch {
	case err == nil:
	case b.cmd.Context().Err() != nil:
		return fmt.Errorf("%w: no backup was made", errInterrupted)
	case ctx.Err() != nil:
		return errors.New("the data was not copied in time: see onelease status, or raise --timeout")
	default:
		return err
	}
	for _, text := range b.archive.Warnings {
		fmt.Fprintf(b.cmd.ErrOrStderr(), "Warning: %s.\n", text)
	}
	return nil
}

// transfer copies the archive to w. It returns when ctx is canceled, even if w is a pipe that nobody reads.
func (b *dataBackup) transfer(ctx context.Context, w io.Writer) error {
	var written byteCounter
	done := make(chan error, 1)
	go func() { done <- tarstream.Copy(io.MultiWriter(w, &written), b.archive.Content, b.archive.Bytes) }()

	for {
		b.showBytes("Writing the archive", written.Load(), b.archive.Bytes)
		select {
		case <-time.After(terminalInterval):
		case <-ctx.Done():
			return ctx.Err()
		case err := <-done:
			if errors.Is(err, io.ErrUnexpectedEOF) {
				return errors.New("the archive is incomplete, because Onelease has stopped or its disk is nearly full: see its log")
			}
			return err
		}
	}
}

// show replaces the line of progress, if there is a terminal.
func (b *dataBackup) show(line string) {
	if out := b.cmd.ErrOrStderr(); isTerminal(out) {
		fmt.Fprint(out, "\r"+line+"\x1b[K")
	}
}

func (b *dataBackup) showBytes(step string, done, total int64) {
	b.show(fmt.Sprintf("%s: %s of %s", step, quantity.Bytes(done), quantity.Bytes(total)))
}

// A byteCounter counts what is written to it.
type byteCounter struct{ atomic.Int64 }

func (c *byteCounter) Write(p []byte) (int, error) {
	c.Add(int64(len(p)))
	return len(p), nil
}
