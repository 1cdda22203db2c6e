// Package lookup implements "onelease lookup". It asks routers and i2pd's web console for a Destination,
// and matches its leases with a cluster's tunnels.
//
//	result := lookup.Result{Name: name}
//	err := result.Parse()
//	result.QueryRouters(ctx, []string{"127.0.0.1:7654"})
//
// This package is unsupported: any release may change, move or delete it.
package lookup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/url"
	"strings"
	"sync"
	"time"

	"github.com/onelease/onelease/balancer/controlplane"
	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/blind"
	"github.com/onelease/onelease/i2p/i2cp"
	"github.com/onelease/onelease/internal/retry"
	"github.com/onelease/onelease/machine/routers"
	"github.com/onelease/onelease/monitor/admin"
	"github.com/onelease/onelease/operator/webconsole"
)

// ExtractName returns the name in pasted text, which may be a URL or have surrounding spaces.
func ExtractName(text string) string {
	text = strings.TrimSpace(text)
	if u, err := url.Parse(text); err == nil && (u.Scheme == "http" || u.Scheme == "https") {
		return u.Hostname()
	}
	return text
}

// Parse determines whether v.Name is a host name, a b32 address or a full Destination, which is
// much longer.
func (v *Result) Parse() error {
	switch {
	case len(v.Name) > 300:
		dest, err := i2p.ParseDestinationBase64(v.Name)
		if err != nil {
			return err
		}
		v.Name = dest.Base32()
		v.setDestination(dest)
	case blind.IsAddress(v.Name):
		address, err := blind.ParseAddress(v.Name)
		if err != nil {
			return err
		}
		v.Name = address.String()
	case strings.HasSuffix(i2p.HostName(v.Name), ".b32.i2p") || !strings.Contains(v.Name, "."):
		hash, err := i2p.ParseBase32(v.Name)
		if err != nil {
			return err
		}
		v.Name = hash.Base32()
		v.Address = v.Name
	case !strings.HasSuffix(i2p.HostName(v.Name), ".i2p"):
		return fmt.Errorf("%.80q is not an I2P host name: want a name that ends in .i2p, a b32 address, or a Destination in base64", v.Name)
	}
	return nil
}

// QueryRouters looks up the name on all routers concurrently. Each is an I2CP address, an access file, or
// admin.Unix followed by the control socket of onelease up.
func (v *Result) QueryRouters(ctx context.Context, addrs []string) {
	v.Routers = make([]RouterResult, len(addrs))
	dests := make([]i2p.Destination, len(addrs))
	var wg sync.WaitGroup
	for i, addr := range addrs {
		wg.Go(func() { v.Routers[i], dests[i] = queryRouter(ctx, addr, v.Name, v.ClientKeys) })
	}
	wg.Wait()
	for _, dest := range dests {
		if !dest.IsZero() && v.Destination == "" {
			v.setDestination(dest)
		}
	}
}

// queryRouter looks up the name on one router.
func queryRouter(ctx context.Context, addr, name string, clientKeys []blind.Key) (r RouterResult, dest i2p.Destination) {
	start := time.Now()
	var err error
	if strings.HasPrefix(addr, admin.Unix) || IsAccessFile(addr) {
		dest, err = r.lookupInNetDB(ctx, addr, name, clientKeys)
	} else {
		err = i2cp.Visit(ctx, i2cp.Config{Addr: addr}, func(ctx context.Context, c *i2cp.Client) error {
			return retryLookup(ctx, func() (err error) {
				dest, r.Options, err = c.LookupOptions(ctx, name)
				return err
			})
		})
	}
	r.Router = addr
	r.TookMS = time.Since(start).Milliseconds()
	if !dest.IsZero() {
		r.Address = dest.Base32()
	}
	switch {
	case err == nil:
		r.Result = Found
	case errors.Is(err, i2cp.ErrNoLeaseSet):
		r.Result = NoLeaseSet
	case errors.Is(err, i2cp.ErrNotFound):
		r.Result = NotFound
	default:
		r.Result = Failed
		r.Error = cmp.Or(err, context.Cause(ctx)).Error()
	}
	return r, dest
}

const (
	// maxLookups is the number of attempts on a router that immediately reports "not found", as
	// i2pd does while it has no tunnels of its own. lookupRetryDelay is the time between attempts.
	maxLookups       = 3
	lookupRetryDelay = 2 * time.Second
)

// retryLookup calls lookup up to maxLookups times, as long as the router immediately reports "not
// found".
func retryLookup(ctx context.Context, lookup func() error) error {
	for n := 1; ; n++ {
		start := time.Now()
		err := lookup()
		if !errors.Is(err, i2cp.ErrNotFound) || n == maxLookups || time.Since(start) > lookupRetryDelay {
			return err
		}
		if !retry.Sleep(ctx, lookupRetryDelay) {
			return err
		}
	}
}

// QueryConsoles looks for the LeaseSet in all web consoles concurrently. It needs the Destination's
// hash, so QueryRouters must run first.
func (v *Result) QueryConsoles(ctx context.Context, addrs []string) {
	hash, err := i2p.ParseBase32(v.Address)
	v.Floodfills = make([]FloodfillResult, len(addrs))
	var wg sync.WaitGroup
	for i, addr := range addrs {
		f := &v.Floodfills[i]
		f.Console = addr
		if v.Address == "" || err != nil {
			f.Error = "not queried: no router can resolve " + v.Name
			continue
		}
		wg.Go(func() { f.query(ctx, hash) })
	}
	wg.Wait()
}

// query looks for the LeaseSet in the web console.
func (f *FloodfillResult) query(ctx context.Context, hash i2p.Hash) {
	page, err := webconsole.Get(ctx, f.Console, time.Local)
	if err != nil {
		f.Error = err.Error()
		return
	}
	f.Floodfill = page.Floodfill
	ls, ok := page.LeaseSets[hash]
	if !ok {
		return
	}
	f.LeaseSet = &LeaseSet{
		Type:    i2p.StoreType(ls.StoreType).String(),
		Expires: ls.Expires.UTC(),
		Valid:   ls.Valid,
		Leases:  []Lease{},
	}
	for _, l := range ls.Leases {
		f.LeaseSet.Leases = append(f.LeaseSet.Leases, Lease{
			Gateway: i2p.Base64.EncodeToString(l.Gateway[:]),
			Tunnel:  l.TunnelID,
			End:     l.End.UTC(),
		})
	}
}

// MatchTunnels records the frontend that each lease belongs to.
func (v *Result) MatchTunnels(ours *ClusterTunnels) {
	if ours == nil {
		return
	}
	v.Cluster = &ClusterResult{Destination: ours.Address, Ours: strings.EqualFold(ours.Address, v.Address)}
	var found []*LeaseSet
	for _, r := range v.Routers {
		found = append(found, r.LeaseSet)
	}
	for _, f := range v.Floodfills {
		found = append(found, f.LeaseSet)
	}
	for _, ls := range found {
		if ls == nil {
			continue
		}
		for i := range ls.Leases {
			l := &ls.Leases[i]
			l.Frontend = ours.Frontends[Tunnel{l.Gateway, l.Tunnel}]
			if l.Frontend == "" {
				v.Cluster.Strange++
			}
		}
	}
}

// IsAccessFile reports whether a router is given by its access file.
func IsAccessFile(text string) bool {
	r, isOneleaseRouter := routers.ParseOwn("router=" + text)
	return isOneleaseRouter && r.Access != ""
}

// A Tunnel identifies an inbound tunnel by its gateway, in base64, and its ID there.
type Tunnel struct {
	Gateway string
	ID      uint32
}

// ClusterTunnels holds the tunnels of one of a cluster's Destinations.
type ClusterTunnels struct {
	Address   string
	Frontends map[Tunnel]string // frontend name by tunnel
}

// AskTunnels asks the leader for the tunnels of an address, or of the first Destination if the cluster
// does not serve that address.
func AskTunnels(ctx context.Context, leader *controlplane.Conn, address string) (*ClusterTunnels, error) {
	reply, err := leader.Control.GetStatus(ctx, &controlpb.StatusRequest{Destination: address})
	if err != nil {
		reply, err = leader.Control.GetStatus(ctx, &controlpb.StatusRequest{})
	}
	ours := &ClusterTunnels{Address: reply.GetDestination(), Frontends: map[Tunnel]string{}}
	for _, f := range reply.GetFrontends() {
		for _, lease := range f.GetLeases() {
			ours.Frontends[Tunnel{i2p.Base64.EncodeToString(lease.GetGateway()), lease.GetTunnelId()}] = f.GetName()
		}
	}
	return ours, err
}
