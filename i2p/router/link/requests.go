package link

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router/netdb"
)

// handleRequest replies asynchronously.
func (s *Server) handleRequest(ctx context.Context, c *client, body []byte) error {
	var q request
	if err := json.Unmarshal(body, &q); err != nil {
		return err
	}

	select {
	case c.pending <- struct{}{}:
	default:
		return c.wire.writeJSON(frameReply, c.number, reply{ID: q.ID, Error: "too many pending requests"})
	}

	go func() {
		defer func() { <-c.pending }()
		ctx, cancel := context.WithTimeout(ctx, requestTimeout)
		defer cancel()
		_ = c.wire.writeJSON(frameReply, c.number, s.serveRequest(ctx, c.servedPool, q))
	}()
	return nil
}

func (s *Server) serveRequest(ctx context.Context, d *servedPool, q request) reply {
	r := reply{ID: q.ID}
	var err error
	switch q.Method {
	case methodFastTier:
		r.Peers = hashes(s.Router.FastTier())
	case methodGateways:
		r.Peers = hashes(s.Router.Gateways(gatewaySample))
	case methodPool:
		r.In, r.Out, err = d.Tunnels(ctx)
	case methodPublish:
		err = d.pool.PublishLeaseSet(ctx, q.LeaseSet)
	case methodFind:
		r.LeaseSet, err = s.findLeaseSet(ctx, d, q.Hash)
	case methodBuild, methodNext:
		err = s.build(ctx, d, q)
	default:
		err = fmt.Errorf("unknown method %.20q", q.Method)
	}

	if err != nil {
		r.Error = err.Error()
		r.NotFound = errors.Is(err, netdb.ErrNotFound)
		r.Unsupported = errors.Is(err, i2p.ErrUnsupported)
	}
	return r
}

func (s *Server) findLeaseSet(ctx context.Context, d *servedPool, hash []byte) ([]byte, error) {
	remote, err := parseHash(hash)
	if err != nil {
		return nil, err
	}
	return d.pool.FindSigned(ctx, remote)
}

func (s *Server) build(ctx context.Context, d *servedPool, q request) error {
	if len(q.Hops) == 0 || len(q.Hops) > i2p.MaxTunnelLength {
		return fmt.Errorf("tunnel of %d hops, want 1 to %d: %w", len(q.Hops), i2p.MaxTunnelLength, i2p.ErrInvalid)
	}

	defer d.builds.Add(-1)
	in, out := d.pool.Tunnels()
	builds := d.builds.Add(1)
	if builds > maxBuilds || len(in)+len(out) >= maxPoolTunnels {
		return errTooManyTunnels
	}

	hops := make([]i2p.Hash, 0, len(q.Hops))
	for _, b := range q.Hops {
		hash, err := parseHash(b)
		if err != nil {
			return err
		}
		if slices.Contains(hops, hash) {
			return fmt.Errorf("router %v appears twice in the tunnel: %w", hash, i2p.ErrInvalid)
		}
		hops = append(hops, hash)
	}

	if q.Method == methodNext {
		return d.BuildNext(ctx, hops, q.Inbound)
	}
	return d.pool.BuildThrough(ctx, hops, q.Inbound)
}
