package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/onelease/onelease/balancer/controlplane"
	"github.com/onelease/onelease/cluster/dialer"
	"github.com/onelease/onelease/i2p/blind"
	"github.com/onelease/onelease/i2p/i2cp"
	"github.com/onelease/onelease/internal/quantity"
	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/monitor/admin"
	"github.com/onelease/onelease/operator/doctorconfig"
	"github.com/onelease/onelease/operator/lookup"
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

With the --dir of a running "onelease up" behind an edge, its router makes the lookup. With
that of a cluster's machine, operator or balancer, each lease is matched to its router.
The netDB lags behind the cluster, so leases can be unmatched after a start or a change. If
that lasts for ten minutes, look for another program that publishes with the same keys.`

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
	if err := f.check(cmd); err != nil {
		return err
	}
	v := lookupView{lookup.Result{Name: lookup.ExtractName(name)}}
	if err := v.Parse(); err != nil {
		return wrongUse(cmd, err)
	}

	ctx, cancel := context.WithTimeout(cmd.Context(), f.access.timeout)
	defer cancel()
	embedded := ""
	if f.access.dir != "" && strings.HasSuffix(v.Name, ".b32.i2p") {
		embedded = lookup.RouterIn(ctx, f.access.dir)
	}
	if len(f.routers) == 0 {
		f.routers = []string{cmp.Or(embedded, i2cp.DefaultAddr)}
	}
	if err := f.readClientKey(cmd, &v); err != nil {
		return err
	}
	v.QueryRouters(ctx, f.routers)
	v.QueryConsoles(ctx, f.consoles)

	if f.access.dir != "" && !doctorconfig.IsSite(f.access.dir) {
		err := f.access.queryLeader(cmd, func(ctx context.Context, leader *controlplane.Conn) error {
			ours, err := lookup.AskTunnels(ctx, leader, v.Address)
			v.MatchTunnels(ours)
			return err
		})
		if err != nil {
			return err
		}
	}
	if err := f.json.show(cmd, v); err != nil {
		return err
	}
	return v.Err(cmd.Context())
}

// readClientKey applies --client-key. A b33 address needs an Onelease router, so that the result is verified.
func (f *lookupFlags) readClientKey(cmd *cobra.Command, v *lookupView) (err error) {
	private := blind.IsAddress(v.Name)
	stock := slices.ContainsFunc(f.routers, func(r string) bool { return !lookup.IsAccessFile(r) && !strings.HasPrefix(r, admin.Unix) })
	switch {
	case private && (stock || len(f.consoles) > 0):
		return wrongUse(cmd, errors.New("only an Onelease router can look up an encrypted LeaseSet: give its access file as --router, and no --console"))
	case f.clientKey == "":
		return nil
	case !private:
		return wrongUse(cmd, errors.New("--client-key is only for the b33 address of a private site"))
	}
	v.ClientKeys, err = readClientKey(cmd, f.clientKey)
	return err
}

// readClientKey reads the file of --client-key, if there is one.
func readClientKey(cmd *cobra.Command, path string) ([]blind.Key, error) {
	if path == "" {
		return nil, nil
	}
	text, err := userfile.ReadSecret(path, "client key")
	var key blind.Key
	if err == nil {
		key, err = blind.ParseKey(text)
	}
	if err != nil {
		return nil, wrongUse(cmd, fmt.Errorf("--client-key: %w", err))
	}
	return []blind.Key{key}, nil
}

// check rejects addresses that would expose the looked-up names to a network.
func (f *lookupFlags) check(cmd *cobra.Command) error {
	for flag, addrs := range map[string][]string{"router": f.routers, "console": f.consoles} {
		for _, addr := range addrs {
			if flag == "router" && lookup.IsAccessFile(addr) {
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

// A lookupView presents a lookup.Result.
type lookupView struct{ lookup.Result }

func (v lookupView) text(w io.Writer) {
	if v.Address != "" {
		fmt.Fprintf(w, "Destination  %s%s\n", v.Address, either(v.SignatureType == "", "", ", "+v.SignatureType))
	}
	if v.Cluster != nil {
		fmt.Fprintf(w, "Cluster      %s\n", describeCluster(v.Cluster))
	}
	rows := [][]string{{"ROUTER", "RESULT", "OPTIONS", "TOOK"}}
	for _, r := range v.Routers {
		rows = append(rows, []string{r.Router, describeRouter(r, v.Address), describeOptions(r), fmt.Sprintf("%.1f s", float64(r.TookMS)/1000)})
	}
	table(w, rows)
	for _, r := range v.Routers {
		if r.Error != "" {
			fmt.Fprintf(w, "%s: %s\n", r.Router, r.Error)
		}
		if r.LeaseSet != nil {
			fmt.Fprintf(w, "\nRouter %s: %s\n", r.Router, describeFloodfill(lookup.FloodfillResult{LeaseSet: r.LeaseSet}, time.Now()))
			printLeases(r.LeaseSet, w, v.Cluster != nil, time.Now())
		}
	}
	for _, f := range v.Floodfills {
		fmt.Fprintf(w, "\nWebconsole %s: %s\n", f.Console, describeFloodfill(f, time.Now()))
		if f.LeaseSet != nil && len(f.LeaseSet.Leases) > 0 {
			printLeases(f.LeaseSet, w, v.Cluster != nil, time.Now())
		}
	}
}

func describeRouter(r lookup.RouterResult, address string) string {
	switch r.Result {
	case lookup.Failed:
		return "failed"
	case lookup.NotFound:
		return "not found"
	}
	text := either(r.Result == lookup.Found, "found", "known, but the netDB has no LeaseSet")
	return text + either(r.Address == address, "", ", with a different address: "+r.Address)
}

func describeOptions(r lookup.RouterResult) string {
	if r.Options == nil {
		return either(r.Result == lookup.Found, "not reported", "")
	}
	var pairs []string
	for _, key := range slices.Sorted(maps.Keys(r.Options)) {
		pairs = append(pairs, strconv.Quote(key+"="+r.Options[key])) // quoted because it is untrusted
	}
	return either(len(pairs) == 0, "none", strings.Join(pairs, " "))
}

func describeFloodfill(f lookup.FloodfillResult, now time.Time) string {
	switch {
	case f.Error != "":
		return f.Error
	case f.LeaseSet != nil:
		ls := f.LeaseSet
		return fmt.Sprintf("%s of %s, %s%s", ls.Type, quantity.Of(len(ls.Leases), "lease"), expiryText(ls.Expires, now), either(ls.Valid, "", ", and its signature is BAD"))
	case !f.Floodfill:
		return "not a floodfill, so it stores no LeaseSets of others"
	}
	return "not stored here: the LeaseSet is on other floodfills, or not published"
}

func printLeases(ls *lookup.LeaseSet, w io.Writer, compared bool, now time.Time) {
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

func describeCluster(c *lookup.ClusterResult) string {
	switch {
	case !c.Ours:
		return "serves a different Destination, " + c.Destination
	case c.Strange > 0:
		return fmt.Sprintf("serves this Destination, but the netDB has %s matching none of its frontends: it can lag behind, so look again in a minute", quantity.Of(c.Strange, "lease"))
	}
	return "serves this Destination"
}

var _ view = lookupView{}
