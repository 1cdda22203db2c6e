package stock

import (
	"maps"
	"strconv"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/i2cp"
)

// handleSessionRequest replies with a signed session configuration. For a router that only
// publishes, the reply is delayed until all serving routers are ready, or until Timing.HeadStart
// after the first serving router is ready. With an earlier reply, the router would request a
// LeaseSet that does not exist yet or is incomplete, and a router closes a session that has no
// LeaseSet after 10 s.
func (p *Planner) handleSessionRequest(f *frontend, request *controlpb.SessionRequest) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	f.inverted = request.GetDontPublishInverted()
	f.sessionPending = true
	f.minHops = int(min(request.GetMinHops(), i2p.MaxTunnelLength))
	if f.member {
		return p.sendSessionLocked(f)
	}
	p.cfg.Wake()
	return nil
}

// startPublishersLocked replies to the publishers that are waiting for a session, if their replies
// are due. It returns the time at which it should be called again.
func (p *Planner) startPublishersLocked(now time.Time) (next time.Time) {
	start := p.firstPoolAt.Add(p.policy.HeadStart)
	if p.firstPoolAt.IsZero() {
		return now.Add(idleInterval)
	}
	if !p.readyLocked() && now.Before(start) {
		return start
	}
	for _, f := range p.frontends {
		if f.publisher && f.sessionPending && f.attached {
			if err := p.sendSessionLocked(f); err != nil {
				p.log.Error("cannot sign session configuration", "frontend", f.name, "err", err)
			}
		}
	}
	return now.Add(idleInterval)
}

func (p *Planner) sendSessionLocked(f *frontend) error {
	policy := p.policy
	if f.minHops > max(policy.Hops, 0) {
		policy.Hops = f.minHops
	}
	options := policy.options(p.cfg.Session, f.member, f.publisher, f.inverted)
	maps.Copy(options, i2cp.OfflineOptions(p.cfg.Keys.Offline))
	config, err := i2cp.BuildSessionConfig(p.cfg.Keys, p.cfg.Keys.Destination, options, p.issuer.Date(p.cfg.Now()))
	if err != nil {
		return status.Errorf(codes.Internal, "sign session configuration for %s: %v", f.name, err)
	}
	f.sessionPending = false
	f.sendLocked(&controlpb.BalancerMessage{Kind: &controlpb.BalancerMessage_Session{
		Session: &controlpb.Session{Config: config},
	}})
	return nil
}

// options returns the I2CP options of a session. The options in overrides override the Policy's
// options, and the options that must not change override both. A per-router LeaseSet must not be
// stored in the netDB; the value of i2cp.dontPublishLeaseSet that prevents this depends on the
// router's version.
func (p Policy) options(overrides i2p.Mapping, member, publisher, inverted bool) i2p.Mapping {
	side := i2p.TunnelSide{Length: max(p.Hops, 0), Quantity: p.Tunnels}
	options := i2p.TunnelSpec{Inbound: side, Outbound: side}.Options()
	maps.Copy(options, overrides)
	if !member {
		publisherOnly(options)
	}
	maps.Copy(options, i2cp.SessionOptions())
	options["i2cp.dontPublishLeaseSet"] = strconv.FormatBool(publisher == inverted)
	return options
}

// publisherOnly limits a session to publishing. The session still needs two tunnels in each
// direction: i2pd tries to publish when an inbound tunnel is built, and gives up if there is no
// outbound tunnel yet.
func publisherOnly(options i2p.Mapping) {
	maps.DeleteFunc(options, func(key string, _ string) bool { return strings.HasSuffix(key, ".backupQuantity") })
	options["inbound.quantity"] = "2"
	options["outbound.quantity"] = "2"
}
