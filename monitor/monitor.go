// Package monitor serves the status page, checks and metrics of an onelease.Node over HTTP, as
// "onelease backend --admin" does. It is a separate package, so that other programs stay small.
//
//	node, err := onelease.Start(config)
//	handler, err := monitor.New(node, monitor.Options{})
//	defer handler.Close()
//	go http.ListenAndServe("127.0.0.1:7680", handler)
//
// The routes are read-only:
//
//	/              the status page
//	/readyz        one line per check; 503 unless the Node can serve
//	/livez         503 if the Node is stuck
//	/status.json   what "onelease status --admin" shows
//	/history.json  the data of the page's charts
//	/events.json   the page's events
//	/metrics       the metrics of a backend, for Prometheus
//
// To serve them below a path, use http.StripPrefix.
package monitor

import (
	"cmp"
	"fmt"
	"net/http"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/assembly"
	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/internal/syncs"
	"github.com/onelease/onelease/monitor/admin"
	"github.com/onelease/onelease/monitor/backendstatus"
)

// Options configure a Handler. With the zero value it answers only local clients.
type Options struct {
	// Token, if set, must be presented by all clients as "Authorization: Bearer TOKEN". It has 32
	// characters or more. The page asks for it.
	//
	// If it is empty, probes and metrics are open. The other routes then need the token in admin.token,
	// which New generates in $STATE_DIRECTORY, or else in ~/.cache/onelease.
	Token string
}

// A Handler serves the status of a Node. It refuses a client that is neither on the loopback nor on
// a Unix socket, unless that uses TLS and Options.Token. Without a token it also refuses a Host header
// that is not a loopback address, so that web pages cannot reach it through a local browser.
type Handler struct {
	watcher *admin.Watcher
	guarded http.Handler
}

// New returns a Handler, which samples the Node every second until Close. The error matches
// onelease.ErrConfig.
func New(node *onelease.Node, options Options) (*Handler, error) {
	since := time.Now()
	watcher := admin.Watch(func() *admin.Snapshot { return snapshot(node, since) })
	guarded, err := admin.Guard(watcher.Handler(), options.Token, node.Logger())
	if err != nil {
		watcher.Close()
		return nil, fmt.Errorf("%w: monitor: %w", onelease.ErrConfig, err)
	}
	return &Handler{watcher, guarded}, nil
}

// ServeHTTP implements http.Handler.
func (h *Handler) ServeHTTP(w http.ResponseWriter, r *http.Request) { h.guarded.ServeHTTP(w, r) }

// Close stops the sampling. It does not close the Node.
func (h *Handler) Close() { h.watcher.Close() }

func snapshot(node *onelease.Node, since time.Time) *admin.Snapshot {
	parts := assembly.SiteOf(node).Status()
	status := backendstatus.StatusOf(parts.Backend, since)
	status.Destination = node.Destination().Base32()
	if own := parts.Own; own != nil {
		status.Owner = own.Owner
		status.Copies = own.Copies
		if !own.StandsBy {
			status.Name = cmp.Or(status.Name, own.Owner)
		}
	}
	s := &admin.Snapshot{Role: admin.RoleBackend, Name: status.Name, Status: status}
	s.Need("running", !syncs.IsClosed(node.Done()), "no part has failed", "a part has failed: see the program's log")
	s.SetChosen(backend.DutyOf(node).Chosen)
	health := node.Host().Health()
	s.Need("service", health == nil, "healthy", fmt.Sprint(health))
	backendstatus.Check(s, parts)
	if parts.Delegation == nil { // the balancer is in this process
		s.Need("disk", parts.StoreErr == nil, "the last write succeeded", fmt.Sprint("no LeaseSet can be signed: ", parts.StoreErr))
		if parts.Own == nil {
			backendstatus.CheckLocalLeader(s, parts.Leader)
		}
	}
	backendstatus.Measure(s, parts.Backend, parts.Own, false)
	return s
}

var _ http.Handler = (*Handler)(nil)
