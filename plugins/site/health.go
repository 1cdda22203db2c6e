package site

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"syscall"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/backend/healthcheck"
	"github.com/onelease/onelease/internal/retry"
)

// The service's health depends only on its files. Requests play no part, so no visitor can make it fail, and
// a response such as 404 hides no failure.

const (
	checkInterval = 2 * time.Second
	// maxMisses is the number of consecutive checks that may fail. A deployment by two renames removes the
	// directory for a moment.
	maxMisses = 1
	// lostAndFound belongs to the file system of a mounted root. Only root can read it, and it is no content.
	lostAndFound = "lost+found"
)

var (
	errEmpty = errors.New("the site's root directory is empty: copy its files there, or deploy them with onelease apply")
	errHangs = fmt.Errorf("the site's files could not be read within %v: check their disk", healthcheck.RequestTimeout)
)

// watchHealth reports the port as unhealthy while check fails or hangs, until ctx is canceled.
func watchHealth(ctx context.Context, node backend.Node, port uint16, check func() error) {
	misses := 0
	for retry.Sleep(ctx, checkInterval) {
		result := make(chan error, 1)
		go func() { result <- check() }()

		var err error
		for waiting := true; waiting; {
			select {
			case <-ctx.Done():
				return
			case err = <-result:
				waiting = false
			case <-time.After(healthcheck.RequestTimeout):
				misses = maxMisses + 1
				backend.ReportPortHealth(node, port, errHangs)
			}
		}

		if err != nil {
			misses++
		}
		if misses > maxMisses { // otherwise a success might clear the report of another service
			backend.ReportPortHealth(node, port, err)
		}
		if err == nil {
			misses = 0
		}
	}
}

// rootCheck returns a check of the newest settings.
func rootCheck(node backend.Node, settings func() *Service) func() error {
	var c rootChecker
	return func() error { return c.check(settings(), backend.HasFailover(node)) }
}

// A rootChecker checks whether a directory can be served.
type rootChecker struct {
	readable string // the file that the last search found, which saves the next one
}

// check returns an error if the front page cannot be read. A site without one fails if none of its files can be
// read. If another machine can take the visitors, a directory for which every request would get 404 fails too.
func (c *rootChecker) check(s *Service, hasFailover bool) error {
	root, err := os.OpenRoot(s.Root)
	if isMachineFault(err) {
		return explainUnreadable(err)
	}
	if err != nil {
		return fmt.Errorf("cannot open the site's directory: restore it, or change the setting root: %w", err)
	}
	defer root.Close()

	err = s.readFrontPage(root)
	if errors.Is(err, fs.ErrNotExist) {
		err = c.readAnyFile(s, root)
	}

	switch {
	case err == nil:
		return nil
	case err != errEmpty:
		return explainUnreadable(err)
	case hasFailover && !s.List:
		return err
	}
	return nil
}

func explainUnreadable(err error) error {
	if errors.Is(err, fs.ErrPermission) {
		return fmt.Errorf("cannot read the site's files: let the service's user read them: %w", err)
	}
	return fmt.Errorf("cannot read the site's files: check their disk, and the limit on open files: %w", err)
}

// readFrontPage reads the files that a request for / can get. It returns fs.ErrNotExist if there is no index.
func (s *Service) readFrontPage(root *os.Root) error {
	for _, index := range s.Index {
		err := readStart(root, index)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}

		for _, e := range encodings {
			if twinErr := readStart(root, index+e.suffix); !errors.Is(twinErr, fs.ErrNotExist) {
				err = cmp.Or(err, twinErr)
			}
		}
		return err
	}
	return fs.ErrNotExist
}

// readAnyFile searches for a file that can be read. Otherwise it returns the first failure, or errEmpty.
func (c *rootChecker) readAnyFile(s *Service, root *os.Root) error {
	if c.readable != "" && readStart(root, c.readable) == nil {
		return nil
	}

	var failure error
	fail := func(name string, err error) {
		if !errors.Is(err, fs.ErrNotExist) && name != lostAndFound {
			failure = cmp.Or(failure, err)
		}
	}
	try := func(name string, info fs.FileInfo, _ func() (*os.File, error)) error {
		if info.IsDir() {
			return nil
		}
		if err := readStart(root, name); err != nil {
			fail(name, err)
			return nil
		}
		c.readable = name
		return fs.SkipAll
	}

	err := walker{Service: s, root: root, visit: try, unlistable: fail}.walkRoot()
	if err == fs.SkipAll {
		return nil
	}
	return cmp.Or(err, failure, errEmpty)
}

// readStart reads a file's first byte. It returns fs.ErrNotExist if name is no file that may be served.
func readStart(root *os.Root, name string) error {
	info, err := statPublic(root, name)
	if isMachineFault(err) || errors.Is(err, fs.ErrPermission) {
		return err
	}
	if err != nil || info.IsDir() {
		return fs.ErrNotExist
	}

	f, _, err := openPublic(root, name)
	if err != nil {
		return err
	}
	defer f.Close()

	if _, err := f.ReadAt(make([]byte, 1), 0); err != io.EOF {
		return err
	}
	return nil
}

// isMachineFault reports whether err comes from the state of the machine, and says nothing about a file's name.
func isMachineFault(err error) bool {
	errno, _ := errors.AsType[syscall.Errno](err)
	switch errno {
	case syscall.EMFILE, syscall.ENFILE, syscall.ENOMEM, syscall.EIO, syscall.ESTALE, syscall.ENOTCONN:
		return true
	}
	return false
}
