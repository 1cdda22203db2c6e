package site

import (
	"context"
	"log/slog"
	"net/http"
	"sync"
	"sync/atomic"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/internal/statemark"
	"github.com/onelease/onelease/internal/syncs"
)

// running maps each running server to the Service that started it. A Service cannot hold that itself,
// because it is plain settings that callers copy.
var running sync.Map

// A server passes each request to the handler with the newest settings.
type server struct {
	log     *slog.Logger
	current atomic.Pointer[handler]
	changed chan struct{}
}

func (s *server) set(settings Service) {
	s.current.Store(newHandler(settings, s.log))
	syncs.Signal(s.changed)
}

func (s *server) settings() *Service { return &s.current.Load().Service }

// ServeHTTP implements http.Handler.
func (s *server) ServeHTTP(w http.ResponseWriter, r *http.Request) { s.current.Load().ServeHTTP(w, r) }

// logSecrets warns of the secrets in each new root, until ctx is canceled.
func (s *server) logSecrets(ctx context.Context) {
	for {
		select {
		case <-s.changed:
			s.current.Load().logSecrets(ctx)
		case <-ctx.Done():
			return
		}
	}
}

// PrepareUpdate implements backend.Updater. All settings but the port change in place, so that browsers
// keep their connections. The fields of s keep their values.
//
// PrepareUpdate returns nil if the port differs, if next is invalid, or if s is not running.
func (s *Service) PrepareUpdate(next backend.Service) (apply func()) {
	to, ok := next.(*Service)
	if !ok || to.Port != s.Port {
		return nil
	}
	if to.Check() != nil || statemark.IsStateDir(to.Root) {
		return nil
	}

	var servers []*server
	for key, service := range running.Range {
		if service == s {
			servers = append(servers, key.(*server))
		}
	}
	if len(servers) == 0 {
		return nil
	}

	return func() {
		for _, server := range servers {
			server.set(*to)
		}
	}
}

var _ backend.Updater = (*Service)(nil)
