package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/onelease/onelease/balancer/cluster"
	"github.com/onelease/onelease/balancer/controlpb"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/i2cp"
	"github.com/onelease/onelease/internal/app/webconsole"
	"github.com/onelease/onelease/internal/cluster/dialer"
	"github.com/onelease/onelease/internal/protocol/blind"
)

const lookupLong = `Lookup asks routers for a Destination, given as a b32 address, a host name from their address
books, or base64. It needs no keys and opens no session.

An Onelease router, given by its access file, builds tunnels for the lookup and shows the
whole LeaseSet. It resolves no host names. For the b33 address of a private site with clients,
--client-key names a file with a client's key.

A stock router, given by its local I2CP port, reports only whether it finds the Destination.
i2pd does while an unexpired LeaseSet exists. Java I2P also knows Destinations without a
LeaseSet, and reports that. It also shows a LeaseSet's options.

To see leases on stock routers, pass i2pd's web console as --console. It shows only the few
LeaseSets that the router stores as a floodfill.

With --dir of an operator or balancer, each lease is matched to its router in the cluster.
An unmatched lease has just expired, or another machine publishes with the same keys.`

// lookupFlags holds the flags of the lookup command.
type lookupFlags struct {
	routers, consoles []string
	clientKey         string
	access            accessFlags
	json              jsonFlag
}

func lookupCommand() *cobra.Command {
	var f lookupFlags
	cmd := &cobra.Command{
		Use:   "lookup DEST",
		Short: "Look up a Destination in routers and the netDB",
		Long: lookupLong + `

Exit codes: 0 found; 1 not found; 2 invalid usage.`,
		Example: `  onelease lookup y6p4mvs63d2rkpprfln3rpqi77a6wa2mr536x6sd4p5obdkgj2iq.b32.i2p
  onelease lookup zzz.i2p --router 127.0.0.1:7654 --router 127.0.0.1:7664 --json
  onelease lookup zzz.i2p --console 127.0.0.1:7070 --console 127.0.0.1:7071 --dir b1`,
		Args: oneArg("Destination"),
		RunE: func(cmd *cobra.Command, args []string) error { return f.run(cmd, args[0]) },
	}
	flags := cmd.Flags()
	flags.StringArrayVar(&f.routers, "router", nil, "a `router`: host:port of its I2CP, "+i2cp.DefaultAddr+" if not set, or an Onelease router's access file; repeatable")
	flags.StringArrayVar(&f.consoles, "console", nil, "`host:port` of an i2pd's webconsole; repeatable")
	flags.StringVar(&f.clientKey, "client-key", "", "`file` with the key of a private site's client, mode 0600")
	f.access.add(cmd)
	f.json.add(cmd)
	return cmd
}

func (f *lookupFlags) run(cmd *cobra.Command, name string) error {
	if len(f.routers) == 0 {
		f.routers = []string{i2cp.DefaultAddr}
	}
	if err := f.check(cmd); err != nil {
		return err
	}
	v := lookupView{Name: extractName(name)}
	if err := v.parse(cmd); err != nil {
		return err
	}
	if err := f.readClientKey(cmd, &v); err != nil {
		return err
	}
	var ours *clusterTunnels
	if f.access.dir != "" {
		var err error
		if ours, err = f.queryTunnels(cmd); err != nil {
			return err
		}
	}
	ctx, cancel := context.WithTimeout(cmd.Context(), f.access.timeout)
	defer cancel()
	v.queryRouters(ctx, f.routers)
	v.queryConsoles(ctx, f.consoles)
	v.matchTunnels(ours)
	if err := f.json.show(cmd, v); err != nil {
		return err
	}
	return v.resultError(cmd.Context())
}

// check rejects addresses that would expose the looked-up names to a network.
func (f *lookupFlags) check(cmd *cobra.Command) error {
	for flag, addrs := range map[string][]string{"router": f.routers, "console": f.consoles} {
		for _, addr := range addrs {
			if flag == "router" && isAccessFile(addr) {
				continue
			}
			if _, _, err := net.SplitHostPort(addr); err != nil {
				return wrongUse(cmd, fmt.Errorf("--%s %q: want host:port", flag, addr))
			}
			if !dialer.Loopback(addr) {
				return wrongUse(cmd, fmt.Errorf("--%s %s is not on this machine, so the lookup would cross the network unencrypted: run this there, or forward the port with ssh -L", flag, addr))
			}
		}
	}
	if f.access.timeout <= 0 {
		return wrongUse(cmd, fmt.Errorf("--timeout %v: want more than 0s", f.access.timeout))
	}
	return nil
}

// extractName returns the name in pasted text, which may be a URL or have surrounding spaces.
func extractName(text string) string {
	text = strings.TrimSpace(text)
	if u, err := url.Parse(text); err == nil && (u.Scheme == "http" || u.Scheme == "https") {
		return u.Hostname()
	}
	return text
}

// parse determines whether v.Name is a host name, a b32 address or a full Destination, which is
// much longer.
func (v *lookupView) parse(cmd *cobra.Command) error {
	switch {
	case len(v.Name) > 300:
		dest, err := i2p.ParseDestinationBase64(v.Name)
		if err != nil {
			return wrongUse(cmd, err)
		}
		v.Name = dest.Base32()
		v.setDestination(dest)
	case blind.IsAddress(v.Name):
		address, err := blind.ParseAddress(v.Name)
		if err != nil {
			return wrongUse(cmd, err)
		}
		v.Name = address.String()
	case strings.HasSuffix(i2p.HostName(v.Name), ".b32.i2p") || !strings.Contains(v.Name, "."):
		hash, err := i2p.ParseBase32(v.Name)
		if err != nil {
			return wrongUse(cmd, err)
		}
		v.Name = hash.Base32()
		v.Address = v.Name
	case !strings.HasSuffix(i2p.HostName(v.Name), ".i2p"):
		return wrongUse(cmd, fmt.Errorf("%.80q is not an I2P host name: want a name that ends in .i2p, a b32 address, or a Destination in base64", v.Name))
	}
	return nil
}

// queryRouters looks up the name on all routers concurrently.
func (v *lookupView) queryRouters(ctx context.Context, addrs []string) {
	v.Routers = make([]routerResult, len(addrs))
	dests := make([]i2p.Destination, len(addrs))
	var wg sync.WaitGroup
	for i, addr := range addrs {
		wg.Go(func() { v.Routers[i], dests[i] = queryRouter(ctx, addr, v.Name, v.clientKeys) })
	}
	wg.Wait()
	for _, dest := range dests {
		if !dest.IsZero() && v.Destination == "" {
			v.setDestination(dest)
		}
	}
}

// queryRouter looks up the name on one router.
func queryRouter(ctx context.Context, addr, name string, clientKeys []blind.Key) (r routerResult, dest i2p.Destination) {
	start := time.Now()
	var err error
	if isAccessFile(addr) {
		dest, err = r.lookupOwn(ctx, addr, name, clientKeys)
	} else {
		err = i2cp.Visit(ctx, i2cp.Config{Addr: addr}, func(ctx context.Context, c *i2cp.Client) error {
			return retryLookup(ctx, func() (err error) {
				dest, r.Options, err = c.LookupOptions(ctx, name)
				return err
			})
		})
	}
	r.Router, r.TookMS = addr, time.Since(start).Milliseconds()
	if !dest.IsZero() {
		r.Address = dest.Base32()
	}
	switch {
	case err == nil:
		r.Result = resultFound
	case errors.Is(err, i2cp.ErrNoLeaseSet):
		r.Result = resultNoLeaseSet
	case errors.Is(err, i2cp.ErrNotFound):
		r.Result = resultNotFound
	default:
		r.Result, r.Error = resultFailed, cmp.Or(err, context.Cause(ctx)).Error()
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
		select {
		case <-time.After(lookupRetryDelay):
		case <-ctx.Done():
			return err
		}
	}
}

// queryConsoles looks for the LeaseSet in all web consoles concurrently. It needs the Destination's
// hash, so queryRouters must run first.
func (v *lookupView) queryConsoles(ctx context.Context, addrs []string) {
	hash, err := i2p.ParseBase32(v.Address)
	v.Floodfills = make([]floodfillResult, len(addrs))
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
func (f *floodfillResult) query(ctx context.Context, hash i2p.Hash) {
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
	f.LeaseSet = &storedView{Type: i2p.StoreType(ls.StoreType).String(), Expires: ls.Expires.UTC(), Valid: ls.Valid, Leases: []storedLease{}}
	for _, l := range ls.Leases {
		f.LeaseSet.Leases = append(f.LeaseSet.Leases, storedLease{
			Gateway: i2p.Base64.EncodeToString(l.Gateway[:]), Tunnel: l.TunnelID, End: l.End.UTC(), tunnel: tunnel{l.Gateway, l.TunnelID},
		})
	}
}

// A tunnel identifies an inbound tunnel by its gateway and its ID there.
type tunnel struct {
	gateway i2p.Hash
	id      uint32
}

// clusterTunnels holds the tunnels of a cluster's frontends, as the leader knows them.
type clusterTunnels struct {
	address   string
	frontends map[tunnel]string // frontend name by tunnel
}

// queryTunnels asks the leader for the cluster's tunnels.
func (f *lookupFlags) queryTunnels(cmd *cobra.Command) (*clusterTunnels, error) {
	ours := &clusterTunnels{frontends: map[tunnel]string{}}
	err := f.access.queryLeader(cmd, func(ctx context.Context, leader *cluster.Conn) error {
		status, err := leader.Control.GetStatus(ctx, &controlpb.StatusRequest{})
		ours.address = status.GetDestination()
		for _, frontend := range status.GetFrontends() {
			for _, lease := range frontend.GetLeases() {
				t := tunnel{id: lease.GetTunnelId()}
				copy(t.gateway[:], lease.GetGateway())
				ours.frontends[t] = frontend.GetName()
			}
		}
		return err
	})
	return ours, err
}

// matchTunnels records the frontend that each lease belongs to.
func (v *lookupView) matchTunnels(ours *clusterTunnels) {
	if ours == nil {
		return
	}
	v.Cluster = &clusterResult{Destination: ours.address, Ours: strings.EqualFold(ours.address, v.Address)}
	var found []*storedView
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
			l.Frontend = ours.frontends[l.tunnel]
			if l.Frontend == "" {
				v.Cluster.Strange++
			}
		}
	}
}

// The results of a router's lookup.
const (
	resultFound      = "found"
	resultNoLeaseSet = "no_leaseset" // the router knows the Destination, but the netDB has no LeaseSet
	resultNotFound   = "not_found"
	resultFailed     = "failed" // the router could not be queried
)

// A lookupView is the result of a lookup.
type lookupView struct {
	Name          string            `json:"name"`        // as given, but a full Destination is replaced by its b32 address
	Address       string            `json:"address"`     // b32; empty if no router knows the name
	Destination   string            `json:"destination"` // base64; empty if not found
	SignatureType string            `json:"signature_type"`
	Routers       []routerResult    `json:"routers"`
	Floodfills    []floodfillResult `json:"floodfills"`
	Cluster       *clusterResult    `json:"cluster"` // null if no cluster was queried

	clientKeys []blind.Key
}

// A routerResult is one router's lookup result.
type routerResult struct {
	Router   string      `json:"router"`
	Result   string      `json:"result"`             // found, no_leaseset, not_found or failed
	Address  string      `json:"address"`            // b32 address; routers with different address books may disagree
	Options  i2p.Mapping `json:"options"`            // LeaseSet options; null if the router does not report them
	LeaseSet *storedView `json:"leaseset,omitempty"` // set only for an Onelease router
	TookMS   int64       `json:"took_ms"`
	Error    string      `json:"error"`
}

// A floodfillResult is one web console's lookup result.
type floodfillResult struct {
	Console   string      `json:"console"`
	Floodfill bool        `json:"floodfill"`
	LeaseSet  *storedView `json:"leaseset"` // null if the router does not store it
	Error     string      `json:"error"`
}

// A storedView is a LeaseSet in the netDB. i2pd does not show when it was published.
type storedView struct {
	Type    string        `json:"type"`
	Expires time.Time     `json:"expires"`
	Valid   bool          `json:"valid"` // the router has verified its signature
	Leases  []storedLease `json:"leases"`
}

type storedLease struct {
	Gateway  string    `json:"gateway"` // hash of the router, base64
	Tunnel   uint32    `json:"tunnel"`
	End      time.Time `json:"end"`
	Frontend string    `json:"frontend"` // the frontend that owns the tunnel; empty if none does, or if no cluster was queried

	tunnel tunnel
}

// A clusterResult is the result of comparing the LeaseSet in the netDB with a cluster's tunnels.
type clusterResult struct {
	Destination string `json:"destination"` // b32
	Ours        bool   `json:"ours"`
	Strange     int    `json:"strange"` // leases that belong to no frontend
}

func (v *lookupView) setDestination(dest i2p.Destination) {
	v.Address, v.Destination, v.SignatureType = dest.Base32(), dest.Base64(), dest.SigType().Code()
}

// resultError returns an error unless a router or the netDB has the Destination now.
func (v *lookupView) resultError(ctx context.Context) error {
	answered := false
	for _, r := range v.Routers {
		if r.Error == blind.ErrNotAuthorized.Error() {
			return fmt.Errorf("%s is published, but needs --client-key with a key that it has authorised", v.Name)
		}
		if r.Result == resultFound {
			return nil
		}
		answered = answered || r.Result != resultFailed
	}
	for _, f := range v.Floodfills {
		if f.LeaseSet != nil {
			return nil
		}
	}
	if ctx.Err() != nil {
		return errInterrupted
	}
	hint := "it is not published, or has expired"
	if !answered {
		hint = "pass a running --router with I2CP enabled ([i2cp] in i2pd.conf)"
	}
	return fmt.Errorf("%s was not found: %s", v.Name, hint)
}

func (v lookupView) text(w io.Writer) {
	if v.Address != "" {
		fmt.Fprintf(w, "Destination  %s%s\n", v.Address, either(v.SignatureType == "", "", ", "+v.SignatureType))
	}
	if v.Cluster != nil {
		fmt.Fprintf(w, "Cluster      %s\n", v.Cluster.describe())
	}
	rows := [][]string{{"ROUTER", "RESULT", "OPTIONS", "TOOK"}}
	for _, r := range v.Routers {
		rows = append(rows, []string{r.Router, r.describe(v.Address), describeOptions(r), fmt.Sprintf("%.1f s", float64(r.TookMS)/1000)})
	}
	table(w, rows)
	for _, r := range v.Routers {
		if r.Error != "" {
			fmt.Fprintf(w, "%s: %s\n", r.Router, r.Error)
		}
		if r.LeaseSet != nil {
			fmt.Fprintf(w, "\nRouter %s: %s\n", r.Router, floodfillResult{LeaseSet: r.LeaseSet}.describe(time.Now()))
			r.LeaseSet.printLeases(w, v.Cluster != nil, time.Now())
		}
	}
	for _, f := range v.Floodfills {
		fmt.Fprintf(w, "\nWebconsole %s: %s\n", f.Console, f.describe(time.Now()))
		if f.LeaseSet != nil && len(f.LeaseSet.Leases) > 0 {
			f.LeaseSet.printLeases(w, v.Cluster != nil, time.Now())
		}
	}
}

func (r routerResult) describe(address string) string {
	switch r.Result {
	case resultFailed:
		return "failed"
	case resultNotFound:
		return "not found"
	}
	text := either(r.Result == resultFound, "found", "known, but the netDB has no LeaseSet")
	return text + either(r.Address == address, "", ", with a different address: "+r.Address)
}

func describeOptions(r routerResult) string {
	if r.Options == nil {
		return either(r.Result == resultFound, "not reported", "")
	}
	var pairs []string
	for _, key := range slices.Sorted(maps.Keys(r.Options)) {
		pairs = append(pairs, strconv.Quote(key+"="+r.Options[key])) // quoted because it is untrusted
	}
	return either(len(pairs) == 0, "none", strings.Join(pairs, " "))
}

func (f floodfillResult) describe(now time.Time) string {
	switch {
	case f.Error != "":
		return f.Error
	case f.LeaseSet != nil:
		ls := f.LeaseSet
		return fmt.Sprintf("%s of %s, %s%s", ls.Type, counted(uint32(len(ls.Leases)), "lease"), expiryText(ls.Expires, now), either(ls.Valid, "", ", and its signature is BAD"))
	case !f.Floodfill:
		return "not a floodfill, so it stores no LeaseSets of others"
	}
	return "not stored here: the LeaseSet is on other floodfills, or not published"
}

func (ls *storedView) printLeases(w io.Writer, compared bool, now time.Time) {
	rows := [][]string{{"GATEWAY", "TUNNEL", "END", "FRONTEND"}}
	for _, l := range ls.Leases {
		unmatched := either(compared, "none", "")
		rows = append(rows, []string{l.Gateway, strconv.FormatUint(uint64(l.Tunnel), 10), expiryText(l.End, now), either(l.Frontend == "", unmatched, l.Frontend)})
	}
	table(w, rows)
}

// expiryText describes an expiry time relative to now.
func expiryText(at, now time.Time) string {
	if left := at.Sub(now); left > 0 {
		return "expires in " + span(left)
	}
	return "expired " + span(now.Sub(at)) + " ago"
}

func (c *clusterResult) describe() string {
	switch {
	case !c.Ours:
		return "serves a different Destination, " + c.Destination
	case c.Strange > 0:
		return fmt.Sprintf("serves this Destination, but the netDB has %s matching none of its frontends: just expired, or another machine publishes with the same keys", counted(uint32(c.Strange), "lease"))
	}
	return "serves this Destination"
}

var _ view = lookupView{}
