package routers

import (
	"errors"
	"fmt"
	"net/netip"
	"os"
	"strings"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/assembly"
	"github.com/onelease/onelease/balancer"
	"github.com/onelease/onelease/i2p/router"
	"github.com/onelease/onelease/i2p/router/edgedir"
)

// ErrAllowDirect is returned for the key allow-direct in a setup without Onelease routers.
var ErrAllowDirect = errors.New("--allow-direct applies only to Onelease routers: leave it out")

// ParseEdge parses "NAME=DIR" with the data directory of an i2pd. It reports false unless DIR is a
// directory or ends in a slash.
func ParseEdge(text string) (name, dir string, ok bool) {
	name, dir, _ = strings.Cut(text, "=")
	info, err := os.Stat(dir)
	return name, dir, dir != Inside && ((err == nil && info.IsDir()) || strings.HasSuffix(dir, "/"))
}

// OpenWithEdgeHint is like Open, for a command that also accepts an edge. Its --router takes any missing path
// for an access file, although the operator has more likely mistyped i2pd's directory.
func (r *Own) OpenWithEdgeHint() (onelease.Router, error) {
	opened, err := r.Open()
	if errors.Is(err, os.ErrNotExist) {
		err = fmt.Errorf("%w; for an edge, name i2pd's data directory, such as /var/lib/i2pd", err)
	}
	return opened, err
}

// SetEdge stores the values of the keys edge and edge-address in c, which must already contain the
// router's other settings. It reads the edge's directory, and refuses conflicting settings and an
// unsuitable edge. On error, it also returns the name of the invalid key.
//
// all are the directories of all edges of the process. An edge that has never run is accepted if one
// of them has.
func SetEdge(c *router.Config, dir, address string, all ...string) (key string, err error) {
	c.Edge = dir
	if address != "" {
		c.EdgeAddress, err = ParseEdgeAddress(address)
		if err != nil {
			return "edge-address", err
		}
		if dir == "" {
			return "edge-address", errors.New("edge-address is set without an edge: name i2pd's data directory")
		}
	}
	if dir != "" && edgedir.NeverRun(dir) {
		var others []assembly.Router
		for _, other := range all {
			others = append(others, assembly.Router{Name: other, Own: &assembly.OwnRouter{Config: router.Config{Edge: other}}})
		}
		assembly.AddSiblings(c, others, dir)
	}
	return "edge", c.CheckEdge()
}

// ParseEdgeAddress parses the value of the key edge-address.
func ParseEdgeAddress(text string) (netip.AddrPort, error) {
	a, err := netip.ParseAddrPort(strings.TrimSpace(text))
	if err != nil || a.Port() == 0 {
		return a, fmt.Errorf("edge-address %q: want the IP address and port at which i2pd accepts NTCP2, such as 203.0.113.7:PORT", text)
	}
	return a, nil
}

// JoinEdges prepares the Onelease routers of one process, before any of them starts. It returns an
// error if an edge is named twice, or if routers behind edges are mixed with directly connected
// routers without the operator's confirmation. It configures each router to avoid the edges of the
// other routers.
func JoinEdges(all []onelease.Router) error {
	routers := assembly.RoutersOf(all)
	if _, _, err := assembly.CheckRouters(routers, balancer.Policy{}); err != nil {
		return errors.New(strings.TrimPrefix(err.Error(), assembly.ErrConfig.Error()+": "))
	}
	for _, r := range all {
		assembly.AddSiblings(&r.Own.Config, routers, r.Name)
	}
	return nil
}

// CheckDirect refuses a router that would join the public network without an edge, unless allow-direct confirms that.
func CheckDirect(c router.Config) error {
	if err := c.CheckDirect(); err != nil {
		return fmt.Errorf(`%w: name i2pd's data directory as its edge, as in edge = "/var/lib/i2pd", `+
			`or confirm with --allow-direct, or with allow-direct = true at the top of the file`, err)
	}
	return nil
}
