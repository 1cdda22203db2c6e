package backupfile

import (
	"archive/tar"
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/onelease/onelease/internal/atomicfile"
	"github.com/onelease/onelease/internal/statedir"
	"github.com/onelease/onelease/internal/tarstream"
	"github.com/onelease/onelease/internal/userfile"

	"github.com/onelease/onelease/balancer/keystore"
	"github.com/onelease/onelease/machine/backendprocess"
)

// A Fetch has a process copy a plugin's data, and passes the archive to read.
type Fetch func(from backendprocess.DataSource, read func(*backendprocess.DataArchive) error) error

// Write writes the backup in version 4, and fetches the plugins' data meanwhile. Data that cannot be fetched is no
// error, but adds to the Gaps.
func (d *Draft) Write(ctx context.Context, w io.Writer, secret *keystore.Secret, fetch Fetch) error {
	buffered := bufio.NewWriterSize(w, bufferSize)
	encrypted, err := secret.Encrypt(buffered)
	if err != nil {
		return err
	}
	if err := d.writeArchive(ctx, encrypted, fetch); err != nil {
		return err
	}
	if err := encrypted.Close(); err != nil {
		return err
	}
	return buffered.Flush()
}

func (d *Draft) writeArchive(ctx context.Context, w io.Writer, fetch Fetch) error {
	out := &archiveWriter{tar: tar.NewWriter(w), created: d.Backup.Created}
	out.add(formatEntry, fmt.Appendln(nil, formatPrefix+fmt.Sprint(version)))
	out.add(stateEntry, d.State)
	if d.first != nil {
		out.add(keysEntry, d.first.Bytes())
	}
	if err := d.writeRevision(out); err != nil {
		return err
	}

	for _, p := range d.plugins {
		d.writeData(out, p, fetch)
		if err := errors.Join(out.err, ctx.Err()); err != nil {
			return err
		}
	}
	if err := d.checkUnchanged(ctx); err != nil {
		return err
	}

	content, err := json.MarshalIndent(d.Content, "", "\t")
	if err != nil {
		return err
	}
	out.add(contentEntry, content)
	if out.err != nil {
		return out.err
	}
	return out.tar.Close()
}

// writeRevision produces the stream twice, because an entry begins with its size.
func (d *Draft) writeRevision(out *archiveWriter) error {
	if d.Manifest == nil {
		return nil
	}
	var size byteCounter
	if err := d.objects(&size); err != nil {
		return err
	}
	out.begin(revisionEntry, int64(size))
	return d.objects(out)
}

func (d *Draft) writeData(out *archiveWriter, p plugin, fetch Fetch) {
	err := fetch(p.source, func(archive *backendprocess.DataArchive) error {
		out.begin(dataEntry(p.site, p.service), archive.Bytes)
		copied, err := io.CopyN(out, archive.Content, archive.Bytes)
		if err != nil {
			_, _ = io.CopyN(out, zeros{}, archive.Bytes-copied) // so that further entries can follow; out keeps the error
			return fmt.Errorf("the transfer of its data was cut, so see the log of its machine: %w", err)
		}

		data := d.dataOf(p.site)
		data.Saved = append(data.Saved, p.service)
		for _, text := range archive.Gaps {
			d.addGap(p.site, p.service, text)
		}
		for _, text := range archive.Warnings {
			d.Warnings = append(d.Warnings, describe(p.site, p.service, text))
		}
		return nil
	})
	if err != nil {
		d.addGap(p.site, p.service, err.Error())
	}
}

// An archiveWriter keeps its first error, which distinguishes a failure of the file from one of a source.
type archiveWriter struct {
	tar     *tar.Writer
	created time.Time
	err     error
}

func (w *archiveWriter) begin(name string, size int64) {
	if w.err == nil {
		w.err = w.tar.WriteHeader(&tar.Header{Name: name, Size: size, Mode: 0o600, ModTime: w.created})
	}
}

func (w *archiveWriter) Write(p []byte) (n int, _ error) {
	if w.err == nil {
		n, w.err = w.tar.Write(p)
	}
	return n, w.err
}

func (w *archiveWriter) add(name string, content []byte) {
	w.begin(name, int64(len(content)))
	_, _ = w.Write(content) // w keeps the error
}

type byteCounter int64

func (c *byteCounter) Write(p []byte) (int, error) {
	*c += byteCounter(len(p))
	return len(p), nil
}

type zeros struct{}

func (zeros) Read(p []byte) (int, error) {
	clear(p)
	return len(p), nil
}

// Verify reads a backup as a restore would.
func Verify(path string, secret *keystore.Secret) error {
	file, err := Read(path)
	if err != nil {
		return err
	}
	defer file.Close()
	if _, err := file.Open(nil, secret); err != nil {
		return fmt.Errorf("verify %s: %w", path, err)
	}
	return nil
}

// WriteNew atomically creates a file that must not exist yet.
func WriteNew(path string, write func(io.Writer) error) error {
	// Only the file itself gets the operator's rights, because write reads the state directory.
	asOperator := func(do func() error) error {
		_, err := statedir.Use(path, func(string) (any, error) { return nil, do() })
		return err
	}
	f, err := statedir.Use(path, func(path string) (*atomicfile.Pending, error) {
		if info, err := os.Stat(path); err == nil && info.IsDir() {
			return nil, fmt.Errorf("%s is a directory: name a new file in it", path)
		}
		if userfile.Exists(path) {
			return nil, fmt.Errorf("%s already exists: give a new file", path)
		}
		return atomicfile.Begin(path)
	})
	if err != nil {
		return err
	}
	defer asOperator(func() error {
		f.Close()
		return nil
	})

	if err := write(f); err != nil {
		return err
	}
	return asOperator(f.Publish)
}

// CopyArchive copies a plugin's archive to w. It returns when ctx is canceled, even if w is a pipe that nobody reads.
func CopyArchive(ctx context.Context, w io.Writer, archive *backendprocess.DataArchive) error {
	done := make(chan error, 1)
	go func() { done <- tarstream.Copy(w, archive.Content, archive.Bytes) }()

	select {
	case <-ctx.Done():
		return ctx.Err()
	case err := <-done:
		if errors.Is(err, io.ErrUnexpectedEOF) {
			return errors.New("the archive is incomplete, because Onelease has stopped or its disk is nearly full: see its log")
		}
		return err
	}
}
