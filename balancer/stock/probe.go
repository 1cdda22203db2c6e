package stock

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/onelease/onelease/cluster/controlpb"
)

// probeTimeout bounds a frontend's probe, which opens two sessions and waits for their tunnels.
const probeTimeout = 2 * time.Minute

// ErrNotAttached means that no frontend of that name is attached.
var ErrNotAttached = errors.New("frontend is not attached")

// Probe asks a frontend to test how its router interprets i2cp.dontPublishLeaseSet, and whether a
// lookup finds the Destination in the netDB. It takes up to two minutes.
func (p *Planner) Probe(ctx context.Context, name string) (*controlpb.ProbeReply, error) {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	reply := make(chan *controlpb.ProbeReply, 1)
	if err := p.sendProbe(name, reply); err != nil {
		return nil, err
	}
	select {
	case r := <-reply:
		if r.GetError() != "" {
			return nil, fmt.Errorf("probe by %s: %s", name, r.GetError())
		}
		return r, nil
	case <-ctx.Done():
		return nil, fmt.Errorf("probe by %s: %w", name, ctx.Err())
	}
}

func (p *Planner) sendProbe(name string, reply chan *controlpb.ProbeReply) error {
	p.mu.Lock()
	defer p.mu.Unlock()

	f := p.frontends[name]
	if f == nil || !f.attached {
		return fmt.Errorf("probe by %s: %w", name, ErrNotAttached)
	}

	p.probes++
	f.probe = reply
	f.probeID = p.probes
	f.sendLocked(&controlpb.BalancerMessage{Kind: &controlpb.BalancerMessage_Probe{
		Probe: &controlpb.Probe{Id: p.probes},
	}})
	return nil
}

// handleProbe passes the reply to the latest caller of Probe; earlier callers have given up.
func (p *Planner) handleProbe(f *frontend, reply *controlpb.ProbeReply) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if f.probe != nil && reply.GetId() == f.probeID {
		f.probe <- reply
		f.probe = nil
	}
}
