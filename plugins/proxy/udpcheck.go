package proxy

import (
	"context"
	"fmt"
	"net/netip"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/backend/healthcheck"
	"github.com/onelease/onelease/internal/retry"
)

// refusalTimeout is how long a probe waits for the ICMP message that reports a closed port.
const refusalTimeout = time.Second

// runUDPChecks reports a UDP target's health to node, until ctx is canceled. A visitor's failure only triggers
// a probe, and only the probe decides. A working target gets none.
func (p *proxy) runUDPChecks(ctx context.Context, node backend.Node) {
	if !p.reportHealth(node, nil) {
		return // the node does not accept health reports
	}

	for failed := false; failed || p.awaitFailure(ctx); {
		err := p.probeUDP(ctx)
		if ctx.Err() != nil {
			return
		}

		failed = err != nil
		if failed {
			err = fmt.Errorf("the target %s accepts no datagrams: %s: %w", p.Target, explainFailure(err), err)
		} else {
			p.health.recordSuccess()
		}
		p.reportHealth(node, err)
		retry.Sleep(ctx, healthcheck.RequestInterval)
	}
}

// awaitFailure waits until a visitor's datagram has failed. It returns false if ctx is canceled first.
func (p *proxy) awaitFailure(ctx context.Context) bool {
	select {
	case <-p.health.Wakeups():
		return true
	case <-ctx.Done():
		return false
	}
}

// probeUDP sends an empty datagram, and fails if that is refused. The target need not reply.
func (p *proxy) probeUDP(ctx context.Context) error {
	conn, err := p.dial(ctx, netip.Addr{})
	if err != nil {
		return err
	}
	defer conn.Close()

	_ = conn.SetDeadline(time.Now().Add(refusalTimeout))
	if _, err := conn.Write(nil); err != nil {
		return err
	}
	if _, err := conn.Read(make([]byte, 1)); !isTimeout(err) {
		return err
	}
	return nil
}
