package main

import (
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/onelease/onelease/i2p/router/edgedir"
	"github.com/onelease/onelease/machine/samprocess"
	"github.com/onelease/onelease/machine/upprocess"
)

// i2pdExample returns the output of "onelease config example i2pd". Its port is random, because an edge
// publishes its port.
func i2pdExample() string { return fmt.Sprintf("%sport = %d\n", i2pdSettings, edgedir.RandomPort()) }

// i2pdSettings has no section, which would capture the keys that follow it in the operator's file, and
// it sets few keys, because i2pd refuses one that is set twice.
const i2pdSettings = `# Settings for i2pd 2.54 or later as an edge of Onelease. Put them at the TOP of i2pd.conf, before any
# [section]. Remove other lines that set bandwidth, share or transittunnels, and restart i2pd. Then run:
#   onelease doctor --router a=/var/lib/i2pd
# With the Debian package, "onelease setup" makes these changes for you.
#
# To i2pd, Onelease's tunnels are transit tunnels, which it refuses when it nears a limit.
# Strangers' transit is then unlimited too, so on a metered connection set bandwidth to a number
# of KB/s instead. i2pd also needs a high limit on open files, and 8 GB of memory for this many
# tunnels; with less, allow 125000 for each GB. See docs/edges.md.
bandwidth = X
share = 100
limits.transittunnels = 1000000
# Behind a NAT or firewall, i2pd needs a fixed port. DELETE the line below if i2pd.conf sets one already,
# and change it if you have opened one for i2pd. It must be random, as a common one would mark the router.
`

// An edgeAddressFlag is --edge-address, for commands that may have several edges.
type edgeAddressFlag struct{ values []string }

func (f *edgeAddressFlag) add(cmd *cobra.Command) {
	cmd.Flags().StringArrayVar(&f.values, "edge-address", nil, "`name=ip:port` at which an edge accepts NTCP2, if not its port at a public address of this machine; the name is optional with one edge; repeatable")
}

// apply stores each --edge-address value through edges, which maps a router's name to its edge
// address field.
func (f *edgeAddressFlag) apply(edges map[string]*string) error {
	for _, text := range f.values {
		name, address, named := strings.Cut(text, "=")
		if !named && len(edges) == 1 {
			for name = range edges {
				address = text
			}
		}
		switch {
		case len(edges) == 0:
			return errors.New("--edge-address needs an edge: give i2pd's data directory with --router NAME=DIR")
		case edges[name] == nil || address == "":
			return fmt.Errorf("--edge-address %q: want NAME=IP:PORT, with the name of a router that has an edge", text)
		}
		*edges[name] = address
	}
	return nil
}

func (f *edgeAddressFlag) applyToUp(routers []upprocess.OwnRouter) error {
	edges := map[string]*string{}
	for i, r := range routers {
		if r.Edge != "" {
			edges[r.Name] = &routers[i].EdgeAddress
		}
	}
	return f.apply(edges)
}

func (f *edgeAddressFlag) applyToSAM(routers []samprocess.OwnRouter) error {
	edges := map[string]*string{}
	for i, r := range routers {
		if r.Edge != "" {
			edges[r.Name] = &routers[i].EdgeAddress
		}
	}
	return f.apply(edges)
}
