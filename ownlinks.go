package onelease

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"path/filepath"
	"sync"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router"
	"github.com/onelease/onelease/i2p/router/i2np"
	"github.com/onelease/onelease/i2p/router/link"
	"github.com/onelease/onelease/i2p/router/tunnel"
)

// The Node's connections to its own routers: those in this process and those that are others.

// start runs a router, or connects to one, until the Node ends.
func (o *ownRouters) start(r Router) error {
	secret, err := o.secret(r.Name)
	if err != nil {
		return err
	}
	if r.Own.Dial != nil {
		o.Go(func() { o.keepLinked(r, secret) })
		return nil
	}
	config := r.Own.Config
	config.Dir = cmp.Or(config.Dir, filepath.Join(o.cfg.Dir, "router-"+r.Name))
	config.Log = cmp.Or(config.Log, o.cfg.Logger)
	started, err := router.Start(o.ctx, config)
	if err != nil {
		return err
	}
	spec, _ := o.tunnels(r.Name)
	way := &poolWay{}
	l := o.endpoint.Connect(r.Name, way)
	way.ready.Lock()
	way.Pool = started.NewPool(router.PoolConfig{
		Key: secret, Listed: o.share(r.Name), Rhythm: o.rhythm,
		Receive: func(in *tunnel.Inbound, m i2np.Message) {
			if garlic, err := i2np.Sealed(m.Body); err == nil && m.Type == i2np.TypeGarlic {
				l.ReceiveFrom(in.Lease().Tunnel, garlic)
			}
		},
		Changed: func(leases []i2p.Lease) { o.report(l, r.Name, leases, way.PublishLeaseSet) },
	}.WithSpec(spec))
	way.ready.Unlock()
	o.update(r.Name, func(r *ownRouter) { r.Embedded, r.canSend = started, way.canSend })
	o.up(r.Name, l, way.List)
	o.Go(func() {
		<-o.ctx.Done()
		o.note("router "+r.Name, started.Close())
	})
	return nil
}

// poolWay is a router in this process. Its functions may be called before it has its Pool.
type poolWay struct {
	ready sync.RWMutex
	*router.Pool
}

func (w *poolWay) pool() *router.Pool {
	w.ready.RLock()
	defer w.ready.RUnlock()
	return w.Pool
}

func (w *poolWay) Send(to i2p.Lease, key uint64, garlic []byte) error {
	return w.pool().Send(to, key, garlic)
}

func (w *poolWay) canSend() bool {
	_, out := w.pool().Tunnels()
	return len(out) > 0
}

func (w *poolWay) FindLeaseSet(ctx context.Context, remote i2p.Hash) (*i2p.LeaseSet2, error) {
	return w.pool().FindLeaseSet(ctx, remote)
}

func (w *poolWay) PublishLeaseSet(ctx context.Context, signed []byte) error {
	return w.pool().PublishLeaseSet(ctx, signed)
}

var errConnecting = errors.New("still connecting")

// linkRetry is the delay before reconnecting. It doubles up to maxLinkRetry while connections last
// less than that, since each changes the LeaseSet twice.
const (
	linkRetry    = 500 * time.Millisecond
	maxLinkRetry = 16 * time.Second
)

// linkDial is how long an attempt to connect may take. The system's own get rarer and rarer.
const linkDial = 5 * time.Second

// linkSilence is how long nothing more is logged of a router that stays away.
const linkSilence = 5 * time.Minute

// keepLinked connects to a router that is another process, again whenever it is lost.
func (o *ownRouters) keepLinked(r Router, secret [32]byte) {
	conn := r.Own.shared
	if conn == nil {
		conn = link.Share(r.Own.Dial)
		defer conn.Close()
	}
	var said time.Time
	flapDelay := linkRetry
	for o.ctx.Err() == nil {
		start, delay := time.Now(), linkRetry
		connected, err := o.linkOnce(r, conn, secret)
		if time.Since(start) > maxLinkRetry {
			flapDelay = linkRetry
		} else if connected {
			delay, flapDelay = flapDelay, min(2*flapDelay, maxLinkRetry)
		}
		o.lost(r.Name, cmp.Or(err, errConnecting))
		if err != nil && o.ctx.Err() == nil && (connected || time.Since(said) >= linkSilence) {
			said = time.Now()
			o.cfg.Logger.Warn("router is lost, or can't be reached: trying again", "router", r.Name, "error", err)
		}
		select {
		case <-o.ctx.Done():
		case <-time.After(delay):
		}
	}
}

// linkOnce uses a router until it is lost, and reports whether it was connected at all.
func (o *ownRouters) linkOnce(r Router, shared *link.Shared, secret [32]byte) (connected bool, err error) {
	dialing, cancel := context.WithTimeout(o.ctx, linkDial)
	defer cancel()
	conn, err := shared.Connect(dialing)
	if err != nil {
		return false, err
	}
	way := &linkWay{opened: make(chan struct{})}
	l := o.endpoint.Connect(r.Name, way)
	defer l.Close()
	spec, rebuild := o.tunnels(r.Name)
	var fence []byte
	if o.owned != nil {
		fence = o.owned.Fence()
	}
	way.Session, err = conn.Open(dialing, link.Config{
		Key: secret, Program: o.program, Fence: fence, Listed: o.share(r.Name), Rhythm: o.rhythm,
		Tunnels: spec, ReceiveFrom: l.ReceiveFrom,
		Changed: func(leases []i2p.Lease) { o.report(l, r.Name, leases, way.publish) },
	})
	close(way.opened)
	if err != nil {
		l.Cancel()
		return false, err
	}
	o.update(r.Name, func(r *ownRouter) { r.canSend = way.CanSend })
	o.up(r.Name, l, way.Session.List)
	o.cfg.Logger.Info("router is connected", "router", r.Name, "tunnels-kept", way.Session.Resumed())
	if !way.Session.Exact() {
		o.cfg.Logger.Warn("router is of an earlier release, and may not apply all tunnel settings: upgrade it", "router", r.Name)
	}
	for way.Session.Err() == nil {
		select {
		case doubted := <-way.Session.Doubts():
			o.checkSigned(o.publisher.Doubt(l, doubted))
			o.suspect(r.Name, doubted)
		case <-rebuild:
			if wanted, _ := o.tunnels(r.Name); wanted != spec {
				o.cfg.Logger.Info("the policy has changed: replacing the router's tunnels", "router", r.Name)
				o.checkSigned(o.publisher.Forget(l))
				return true, way.Session.Close()
			}
		case <-way.Session.Done():
		case <-o.ctx.Done():
			way.Session.Close()
		}
	}
	if o.ctx.Err() != nil {
		return true, nil
	}
	o.update(r.Name, func(r *ownRouter) { r.Losses++ })
	o.checkSigned(o.publisher.Forget(l))
	return true, way.Session.Err()
}

// checkSigned logs that a LeaseSet without a lost router's tunnels was not signed.
func (o *ownRouters) checkSigned(err error) {
	if err == nil {
		return
	}
	level := slog.LevelError
	if o.owned != nil { // the leader is away for a moment, or another backend has taken over
		level = slog.LevelInfo
	}
	o.cfg.Logger.Log(o.ctx, level, "the LeaseSet was not signed", "error", err)
}

// linkWay is a router that is another process.
type linkWay struct {
	opened chan struct{}
	*link.Session
}

func (w *linkWay) session() *link.Session {
	<-w.opened
	return w.Session
}

func (w *linkWay) Send(to i2p.Lease, key uint64, garlic []byte) error {
	select {
	case <-w.opened:
	default:
		return link.ErrNoTunnel
	}
	if w.Session == nil {
		return link.ErrNoTunnel
	}
	return w.Session.Send(to, key, garlic)
}

func (w *linkWay) FindLeaseSet(ctx context.Context, remote i2p.Hash) (*i2p.LeaseSet2, error) {
	s := w.session()
	if s == nil {
		return nil, link.ErrNoTunnel
	}
	return s.FindLeaseSet(ctx, remote)
}

func (w *linkWay) publish(ctx context.Context, signed []byte) error {
	return w.session().PublishLeaseSet(ctx, signed)
}
