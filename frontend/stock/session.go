package stock

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/i2cp"
	"github.com/onelease/onelease/i2p/payload"
	"github.com/onelease/onelease/i2p/sam"
	"github.com/onelease/onelease/internal/retry"
)

const (
	// refusedRetryDelay is the delay after a refusal that only the operator can resolve.
	refusedRetryDelay = 30 * time.Second
	// configTimeout is how long a balancer may take to sign a session configuration
	// before an earlier one is used again.
	configTimeout = 3 * time.Second
)

// runSessions keeps the session on the router until ctx is canceled.
func (r *Router) runSessions(ctx context.Context) {
	for ctx.Err() == nil {
		drained, err := r.keepSession(ctx)
		switch {
		case ctx.Err() != nil:
		case drained:
			r.log.Info("router drained; the session stays closed until the drain is undone")
			r.setRouterError(errDrained)
		default:
			r.log.Warn("router refused the session", "err", err, "hint", refusalAdvice(err), "retry", refusedRetryDelay)
			if r.cfg.Refused != nil {
				r.cfg.Refused(err)
			}
			retry.Pause(ctx, refusedRetryDelay)
		}
	}
}

// keepSession returns when ctx is canceled, a drain closes the session, or the router refuses it.
func (r *Router) keepSession(ctx context.Context) (drained bool, err error) {
	sessionCtx, cancel := r.drain.awaitAllowed(ctx)
	defer cancel()
	cfg := r.cfg.Router.client(r.log, r.signedConfig)
	cfg.Greeted = r.setSoftware
	cfg.Irreplaceable = r.irreplaceable.Load
	client := i2cp.New(cfg, routerHandler{r})
	r.client.Store(client)
	err = client.Run(sessionCtx)
	return sessionCtx.Err() != nil, err
}

// routerIsSilent reports whether the router does not respond, but has kept its session.
func (r *Router) routerIsSilent() bool {
	client := r.client.Load()
	return client != nil && client.Silent()
}

var errSilent = fmt.Errorf("%w; waiting for it, because no other router can take over", i2cp.ErrUnresponsive)

// client returns the settings of an I2CP client for the router.
func (a *Address) client(log *slog.Logger, signed func(context.Context) ([]byte, error)) i2cp.Config {
	return i2cp.Config{
		Addr:         a.Addr,
		Dial:         a.Dial,
		TLS:          a.TLS,
		User:         a.User,
		Password:     a.Password,
		SignedConfig: signed,
		Logger:       log,
	}
}

// refusalAdvice returns what the operator can do about a refusal.
func refusalAdvice(err error) string {
	switch {
	case errors.Is(err, i2cp.ErrUnauthorized):
		return "set Router.User and Router.Password to those of the router's I2CP settings"
	case errors.Is(err, i2cp.ErrOutdated):
		return "upgrade the router"
	}
	return "check that no other program, tunnel or frontend has the Destination open on this router: " +
		"each Destination can be open once per router"
}

// signedConfig requests the signed configuration for a new session from the leader. While no
// balancer answers, a serving router reuses its last configuration, which i2pd accepts. A publisher
// does the same if it still has a valid LeaseSet.
func (r *Router) signedConfig(ctx context.Context) ([]byte, error) {
	inverted := r.updateQuirk(ctx)
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	reply := r.outbox.requestSession(&controlpb.SessionRequest{DontPublishInverted: inverted, MinHops: uint32(r.cfg.MinHops())})
	defer r.outbox.cancelSessionRequest()
	ticker := time.NewTicker(configTimeout)
	defer ticker.Stop()
	for {
		select {
		case config := <-reply:
			return config, r.useConfig(config)
		case <-ticker.C:
			if config := r.reusableConfig(); config != nil {
				r.log.Warn("no balancer responds; reusing the last session configuration")
				return config, nil
			}
			r.setRouterError(errAwaitSession)
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

var errAwaitSession = errors.New("waiting for a balancer to sign the session; " +
	"a frontend that only publishes gets its session when a serving router has tunnels")

// useConfig checks a session configuration and keeps it for reusableConfig.
func (r *Router) useConfig(config []byte) error {
	parsed, err := i2cp.ParseSessionConfig(config)
	if err == nil {
		err = r.cfg.Tokens.SetDestination(parsed.Destination)
	}
	if err != nil {
		return fmt.Errorf("session configuration from the balancer: %w", err)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.lastConfig = config
	return nil
}

// reusableConfig returns the last configuration, or nil if it should not be used again.
func (r *Router) reusableConfig() []byte {
	if r.outbox.Attached() || (!r.cfg.Member && !r.leases.hasReusable()) {
		return nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.lastConfig
}

func (r *Router) setRouterError(err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.routerError = ""
	if err != nil {
		r.routerError = err.Error()
	}
}

// installLeaseSet installs a LeaseSet on the router. listsRouter reports whether it has a lease of
// this router.
func (r *Router) installLeaseSet(l *leaseSet, listsRouter bool) error {
	client := r.client.Load()
	if client == nil {
		return i2cp.ErrNoSession
	}
	if err := client.InstallLeaseSet(l.raw, l.keys); err != nil {
		return err
	}
	spare := r.cfg.Member && l.merged && !listsRouter
	r.avoidance.setSpare(r.server, spare)
	if spare {
		r.server.SetPublished(neverNewer)
	} else {
		r.server.SetPublished(uint32(l.parsed.Published.Unix()))
	}
	return nil
}

// neverNewer is the LeaseSet date that a spare router reports. Backends send session pings only
// through a router whose LeaseSet is newer than the visitor's.
const neverNewer = 1

// An avoidance keeps backends from beginning sessions through the router while it is draining or a
// spare. A spare is a member that publishes the leases of other routers only, so replies to its
// sessions would reach a router that cannot decrypt them.
type avoidance struct {
	draining, spare atomic.Bool
	notifyMu        sync.Mutex // makes the last notification carry the latest state
}

func (a *avoidance) setDraining(server *sam.Server, draining bool) {
	a.draining.Store(draining)
	a.notify(server)
}

// setSpare notifies in the background, because its caller holds leaseSets.mu, which the server
// acquires while it holds its own lock.
func (a *avoidance) setSpare(server *sam.Server, spare bool) {
	if a.spare.Swap(spare) != spare {
		go a.notify(server)
	}
}

func (a *avoidance) notify(server *sam.Server) {
	a.notifyMu.Lock()
	defer a.notifyMu.Unlock()
	server.SetDraining(a.draining.Load() || a.spare.Load())
}

// A routerHandler handles the events of the router's session.
type routerHandler struct{ r *Router }

// SessionUp implements i2cp.Handler.
func (h routerHandler) SessionUp() {
	h.r.setRouterError(nil)
	h.r.sessionStarted()
	h.r.leases.sessionUp()
}

// SessionDown implements i2cp.Handler. It notifies the backends immediately, so that they move to
// other frontends.
func (h routerHandler) SessionDown(err error) {
	h.r.setRouterError(err)
	if !h.r.leases.sessionDown() {
		return
	}
	reason := "the router is lost; use another frontend"
	if h.r.drain.closed() {
		reason = "the router was drained; use another frontend"
	}
	h.r.server.CloseSessions(reason)
}

// LeasesRequested implements i2cp.Handler.
func (h routerHandler) LeasesRequested(leases []i2p.Lease) {
	h.r.leases.request(leases)
	h.r.testHybrid()
}

// Message implements i2cp.Handler.
func (h routerHandler) Message(p payload.Payload) {
	if !h.r.cfg.Member { // the router's leases are in no LeaseSet, so it should receive nothing
		h.r.log.Warn("publish-only router received a packet from one of its own clients: Java I2P delivers that " +
			"without a tunnel unless i2cp.disableLoopback=true is in its router.config")
	}

	packet := sam.Packet{
		FromPort: p.FromPort,
		ToPort:   p.ToPort,
		Protocol: p.Protocol,
		Data:     p.Data,
	}
	if h.r.firstPackets.isFirst(&packet) {
		h.r.leases.resend() // must precede any reply from a backend
	}
	h.r.deliver(packet)
}

// MessageStatus implements i2cp.Handler.
func (h routerHandler) MessageStatus(nonce uint32, s i2cp.Status) {
	if done, err := sendResult(s); done {
		h.r.server.Status(nonce, err)
	}
}

var _ i2cp.Handler = routerHandler{}
