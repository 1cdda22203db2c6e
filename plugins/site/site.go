// Package site implements a service that serves the files of a directory over HTTP.
//
//	err := host.Run(ctx, h, &site.Service{Root: "public"})
//
// Paths and symbolic links cannot escape Root (see os.Root). Files whose names begin with a dot are
// not served, except under /.well-known. Root is reopened for each request, so a rename can deploy
// a new version of the site.
//
// Keys, state directories, access files, tokens and configuration files are never served; see
// Service.Secrets.
//
// Responses carry no modification time, date or server name, which could identify a host and would
// differ between the hosts of one Destination. Caches are validated by a hash of the content
// (ETag).
//
// For dynamic pages see package proxy.
package site

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/backend/conceal"
	"github.com/onelease/onelease/internal/statemark"
	"github.com/onelease/onelease/internal/userfile"
)

// Service serves one directory. Root must be set. In Go, a zero MaxAge selects the default, and -1
// makes browsers validate every time, as "0s" does in a settings file.
type Service struct {
	Root      string           `toml:"root" comment:"directory to serve; required"`
	Port      uint16           `toml:"port" comment:"I2P port; 0 is every port without a service of its own"`
	Index     []string         `toml:"index" comment:"files to serve for a directory, in order"`
	List      bool             `toml:"list" comment:"list directories without an index"`
	Hidden    bool             `toml:"hidden" comment:"also serve files whose names begin with a dot"`
	NotFound  string           `toml:"not-found" comment:"page in root for 404 responses, if it exists"`
	MaxAge    backend.Duration `toml:"max-age" zero:"-1" comment:"how long browsers may cache a file"`
	CSP       string           `toml:"content-security-policy" comment:"sources that pages may load from; none sends no policy"`
	NoGzip    bool             `toml:"no-gzip" comment:"do not compress text; .br and .gz files are still used"`
	MinToGzip backend.Size     `toml:"min-to-gzip" zero:"1" comment:"minimum size of text to compress"`
}

// defaultCSP is the default Content-Security-Policy. It keeps other sites from framing the pages,
// and keeps the pages from loading anything from other origins, which would reveal the site's
// readers to those origins. Inline scripts and styles are allowed, because the site's author wrote
// them.
const defaultCSP = "default-src 'self' 'unsafe-inline' data: blob:; frame-ancestors 'self'"

// noCSP, as the value of Service.CSP, disables the header.
const noCSP = "none"

// SetDefaults implements backend.Settings.
func (s *Service) SetDefaults() {
	if root, _, err := userfile.Expand(s.Root, "."); err == nil { // ~/www
		s.Root = root
	}
	if len(s.Index) == 0 {
		s.Index = []string{"index.html"}
	}
	if s.NotFound == "" {
		s.NotFound = "404.html"
	}
	if s.MaxAge == 0 {
		s.MaxAge = backend.Duration(5 * time.Minute)
	}
	if s.CSP == "" {
		s.CSP = defaultCSP
	}
	if s.MinToGzip == 0 {
		s.MinToGzip = 1 << 10 // smaller text fits into one stream packet anyway
	}
}

// Check implements backend.Settings.
func (s *Service) Check() error {
	if err := s.check(); err != nil {
		return fmt.Errorf("site: %w", err)
	}
	return nil
}

func (s *Service) check() error {
	if s.Root == "" {
		return errors.New("setting root is empty: set it to the directory with the site's files")
	}
	info, err := os.Stat(s.Root)
	switch {
	case errors.Is(err, os.ErrNotExist):
		return fmt.Errorf("setting root: directory %q does not exist: create it, or set root to the directory with the site's files", s.Root)
	case err != nil:
		return fmt.Errorf("setting root: %w: the service's user must be able to read the directory and its parents", err)
	case !info.IsDir():
		return fmt.Errorf("setting root: %q is a file: set root to the directory that contains it", s.Root)
	}
	for _, name := range s.Index {
		if name == "" || strings.ContainsAny(name, `/\`) {
			return fmt.Errorf("setting index: %q is not the name of a file: name files without directories, such as index.html", name)
		}
	}
	if err := s.MaxAge.Check(); err != nil && s.MaxAge != -1 {
		return fmt.Errorf("setting max-age: %w", err)
	}
	if s.MinToGzip < 0 {
		return errors.New("setting min-to-gzip is negative: leave it out to get the default")
	}
	if strings.ContainsAny(s.CSP, "\r\n") {
		return errors.New("setting content-security-policy has a line break: write it on one line")
	}
	return nil
}

// Serve serves until ctx is canceled, as described at backend.HTTP. It fails if Check fails, if
// Root is a state directory, or if the port cannot be opened.
func (s *Service) Serve(ctx context.Context, node backend.Node) error {
	if err := s.Check(); err != nil {
		return err
	}
	if statemark.IsStateDir(s.Root) {
		return fmt.Errorf("site: setting root: %q holds keys and state, so none of its files can be served: move the site's files to a directory of their own", s.Root)
	}

	h := &server{log: node.Logger().With("service", "site"), changed: make(chan struct{}, 1)}
	h.set(*s)
	running.Store(h, s)
	defer running.Delete(h)

	checkCtx, stopChecks := context.WithCancel(ctx)
	var checks sync.WaitGroup
	defer checks.Wait()
	defer stopChecks()
	checks.Go(func() { h.logSecrets(checkCtx) })
	checks.Go(func() { watchHealth(checkCtx, node, s.Port, rootCheck(node, h.settings)) })
	if err := backend.HTTP(s.Port, h).Serve(ctx, node); err != nil {
		return fmt.Errorf("site: %w", err)
	}
	return nil
}

// ConcealOptions implements conceal.Handler. A file's tag is the hash of its content, and no response has a date.
func (*server) ConcealOptions() conceal.Options {
	return conceal.Options{FileDates: true, NoDefaultMux: true}
}

var (
	_ conceal.Handler  = (*server)(nil)
	_ backend.Settings = (*Service)(nil)
	_ http.Handler     = (*handler)(nil)
)
