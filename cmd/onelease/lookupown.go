package main

import (
	"context"
	"crypto/rand"
	"errors"
	"maps"
	"sync/atomic"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/i2cp"
	"github.com/onelease/onelease/i2p/router/link"
	"github.com/onelease/onelease/internal/app/routers"
)

func isAccessFile(text string) bool {
	r, own := routers.ParseOwn("router=" + text)
	return own && r.Access != ""
}

// lookupOwn looks up an address through an Onelease router. It builds new tunnels, so that the
// floodfill cannot link the lookup to a site.
func (r *routerResult) lookupOwn(ctx context.Context, accessFile, name string) (dest i2p.Destination, err error) {
	hash, err := i2p.ParseBase32(name)
	if err != nil {
		return dest, errors.New("an Onelease router has no address book: give a b32 address")
	}
	access, err := link.ReadAccess(accessFile)
	if err != nil {
		return dest, err
	}
	raw, err := access.Dial(ctx)
	if err != nil {
		return dest, err
	}
	conn := link.NewConn(raw)
	defer conn.Close()
	var hasLeases atomic.Bool
	config := link.Config{Inbound: 2, Outbound: 2, Receive: func([]byte) {}, Changed: func(l []i2p.Lease) { hasLeases.Store(len(l) > 0) }}
	rand.Read(config.Key[:])
	session, err := conn.Open(ctx, config)
	if err != nil {
		return dest, err
	}
	defer session.Close()
	for !hasLeases.Load() || !session.CanSend() {
		select {
		case <-time.After(100 * time.Millisecond):
		case <-session.Done():
			return dest, session.Err()
		case <-ctx.Done():
			return dest, errors.New("the router built no tunnels in time: see its status, or raise --timeout")
		}
	}
	ls, err := session.FindLeaseSet(ctx, hash)
	if errors.Is(err, link.ErrNotFound) {
		return dest, i2cp.ErrNotFound
	} else if err != nil {
		return dest, err
	}
	r.Options = i2p.Mapping{}
	maps.Copy(r.Options, ls.Options)
	r.LeaseSet = &storedView{Type: i2p.StoreType(i2p.StoreLeaseSet2).String(), Expires: ls.Expires.UTC(), Valid: true, Leases: []storedLease{}}
	for _, l := range ls.Leases {
		r.LeaseSet.Leases = append(r.LeaseSet.Leases, storedLease{
			Gateway: i2p.Base64.EncodeToString(l.Gateway[:]), Tunnel: l.Tunnel, End: l.End.UTC(), tunnel: tunnel{l.Gateway, l.Tunnel},
		})
	}
	return ls.Destination, nil
}
