package proxy

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"syscall"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/internal/retry"
)

// A UDP target gets no probe, since no datagram is harmless to every server. Its health follows from what
// the kernel does with the visitors' datagrams.

const (
	udpCheckInterval = time.Second
	// refusalLifetime is how long a refusal counts. Visitors then try the target again.
	refusalLifetime = 10 * time.Second
)

// A lastRefusal is the latest sign that a UDP target's port is closed.
type lastRefusal struct {
	mu  sync.Mutex
	err error
	at  time.Time
}

// note records the result of an exchange with the target: nil for a reply. Other errors than a refusal
// say nothing about the target, and a visitor can cause some of them.
func (r *lastRefusal) note(err error) {
	if err != nil && !errors.Is(err, syscall.ECONNREFUSED) {
		return
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	r.err = err
	if err != nil {
		r.at = time.Now()
	}
}

// current returns the refusal that still counts, or nil.
func (r *lastRefusal) current() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if time.Since(r.at) >= refusalLifetime {
		return nil
	}
	return r.err
}

// runUDPChecks reports a UDP target's health to node, until ctx is canceled.
func (p *proxy) runUDPChecks(ctx context.Context, node backend.Node) {
	if !p.reportHealth(node, nil) {
		return // the node does not accept health reports
	}

	for wasRefused := false; retry.Sleep(ctx, udpCheckInterval); {
		err := p.health.refusal.current()
		if isRefused := err != nil; isRefused == wasRefused {
			continue
		}

		wasRefused = err != nil
		if wasRefused {
			err = fmt.Errorf("the target %s accepts no datagrams: %s: %w", p.Target, explainFailure(err), err)
		}
		p.reportHealth(node, err)
	}
}
