package stock

import (
	"context"
	"fmt"
	"net"

	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/internal/memconn"
)

// ServeBackend serves an authenticated connection until it closes or ctx is canceled.
func (r *Router) ServeBackend(ctx context.Context, conn net.Conn) {
	defer context.AfterFunc(ctx, func() { r.server.Close() })() // the frontend is stopping
	r.server.ServeConn(conn)
}

// DialSAM returns an in-memory connection to the SAM server, for a backend in the same process. It
// fails with net.ErrClosed once Run has returned.
func (r *Router) DialSAM() (net.Conn, error) {
	if err := r.addBackendConn(); err != nil {
		return nil, err
	}
	client, server := memconn.Pair("SAM of " + r.cfg.Name)
	go func() {
		defer r.backendConns.Done()
		r.server.ServeConn(server)
	}()
	return client, nil
}

// ServeSAM serves a backend until conn closes. The caller must have authenticated the backend. The
// errors are those of DialSAM.
func (r *Router) ServeSAM(conn net.Conn) error {
	if err := r.addBackendConn(); err != nil {
		return err
	}
	defer r.backendConns.Done()
	r.server.ServeConn(conn)
	return nil
}

// addBackendConn registers a backend connection, so that Run waits for it. The caller must call
// backendConns.Done.
func (r *Router) addBackendConn() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.runCtx.Err() != nil {
		return fmt.Errorf("frontend %s: %w", r.cfg.Name, net.ErrClosed)
	}
	r.backendConns.Add(1)
	return nil
}

func (r *Router) describeBackends(s *Status) {
	for _, session := range r.server.Sessions() {
		s.Backends++
		if session.Backend != nil {
			s.Named = append(s.Named, *session.Backend)
		}
	}
	stats := r.server.Stats()
	s.Orphaned = stats.Orphaned
	s.Unserved = stats.Unserved
}

// attachedBackends describes the SAM sessions to the leader.
func (r *Router) attachedBackends() *controlpb.AttachedBackends {
	var s Status
	r.describeBackends(&s)
	m := &controlpb.AttachedBackends{Unnamed: uint32(s.Backends - len(s.Named))}
	for _, b := range s.Named {
		health := &controlpb.Health{}
		switch {
		case b.Quiet:
			health.ServiceError = "backend is not responding to the frontends"
		case b.Unhealthy:
			health.ServiceError = "service is down"
		case b.Weight == 0:
			health.ServiceError = "backend accepts no new visitors: see its own status"
		}
		m.Named = append(m.Named, &controlpb.BackendStatus{
			Name:     b.Name,
			Attached: true,
			Standby:  b.Standby,
			Weight:   uint32(b.Weight),
			Serving:  health.ServiceError == "" && !b.Standby,
			Health:   health,
		})
	}
	return m
}
