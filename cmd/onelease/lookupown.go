package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/i2cp"
	"github.com/onelease/onelease/i2p/router/link"
	"github.com/onelease/onelease/internal/app/routers"
	"github.com/onelease/onelease/internal/lib/userfile"
	"github.com/onelease/onelease/internal/protocol/blind"
)

func isAccessFile(text string) bool {
	r, own := routers.ParseOwn("router=" + text)
	return own && r.Access != ""
}

// readClientKey applies --client-key. A b33 address needs an Onelease router, so that the result is verified.
func (f *lookupFlags) readClientKey(cmd *cobra.Command, v *lookupView) error {
	private := blind.IsAddress(v.Name)
	stock := slices.ContainsFunc(f.routers, func(r string) bool { return !isAccessFile(r) })
	switch {
	case private && (stock || len(f.consoles) > 0):
		return wrongUse(cmd, errors.New("only an Onelease router can look up an encrypted LeaseSet: give its access file as --router, and no --console"))
	case f.clientKey == "":
		return nil
	case !private:
		return wrongUse(cmd, errors.New("--client-key is only for the b33 address of a private site"))
	}
	text, err := userfile.ReadSecret(f.clientKey, "client key")
	var key blind.Key
	if err == nil {
		key, err = blind.ParseKey(text)
	}
	if err != nil {
		return wrongUse(cmd, fmt.Errorf("--client-key: %w", err))
	}
	v.clientKeys = []blind.Key{key}
	return nil
}

// lookupOwn looks up an address through an Onelease router. It builds new tunnels, so that the
// floodfill cannot link the lookup to a site.
func (r *routerResult) lookupOwn(ctx context.Context, accessFile, name string, clientKeys []blind.Key) (dest i2p.Destination, err error) {
	hash, hashErr := i2p.ParseBase32(name)
	private, privateErr := blind.ParseAddress(name)
	if hashErr != nil && privateErr != nil {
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
	var ls *i2p.LeaseSet2
	kind := i2p.StoreType(i2p.StoreLeaseSet2)
	if privateErr == nil {
		kind = i2p.StoreEncryptedLeaseSet
		ls, err = private.Find(ctx, time.Now(), clientKeys, session.FindSigned)
	} else {
		ls, err = session.FindLeaseSet(ctx, hash)
	}
	if errors.Is(err, link.ErrNotFound) {
		return dest, i2cp.ErrNotFound
	} else if err != nil {
		return dest, err
	}
	r.Options = i2p.Mapping{}
	maps.Copy(r.Options, ls.Options)
	r.LeaseSet = &storedView{Type: kind.String(), Expires: ls.Expires.UTC(), Valid: true, Leases: []storedLease{}}
	for _, l := range ls.Leases {
		r.LeaseSet.Leases = append(r.LeaseSet.Leases, storedLease{
			Gateway: i2p.Base64.EncodeToString(l.Gateway[:]), Tunnel: l.Tunnel, End: l.End.UTC(), tunnel: tunnel{l.Gateway, l.Tunnel},
		})
	}
	return ls.Destination, nil
}
