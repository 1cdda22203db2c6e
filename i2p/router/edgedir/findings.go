package edgedir

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/onelease/onelease/i2p"
)

// A Finding is a reason why an i2pd is unsuitable as an edge.
type Finding struct {
	Kind Kind
	// Refused is true if the edge must not or cannot be used, and false for a warning.
	Refused bool
	// Problem states the cause. Fix is the line of i2pd.conf or the command that solves the
	// problem.
	Problem, Fix string
}

// Error returns the problem and its fix.
func (f *Finding) Error() string { return f.Problem + ": " + f.Fix }

// A Kind classifies a Finding.
type Kind string

// The kinds of Finding.
const (
	Unreadable    Kind = "unreadable"
	Java          Kind = "java"
	TooOld        Kind = "too-old"
	Floodfill     Kind = "floodfill"
	Yggdrasil     Kind = "yggdrasil"
	NoNTCP2       Kind = "no-ntcp2"
	Closed        Kind = "closed"
	NoAddress     Kind = "no-address"
	NoTransit     Kind = "no-transit"
	Unreachable   Kind = "unreachable"
	LowBandwidth  Kind = "low-bandwidth"
	Congested     Kind = "congested"
	TransitLimit  Kind = "transit-limit"
	CommonPort    Kind = "common-port"
	Stale         Kind = "stale"
	ReservedRange Kind = "reserved-range"
	Resources     Kind = "resources"
	Exposed       Kind = "exposed"
)

const (
	publicNetwork = 2
	// minVersion is the API version of i2pd 2.54, the first release that never selects a router
	// with the capability G as a hop. An older edge would reveal the Onelease router's identity to
	// the network.
	minVersion = 64
	// Below these limits the edge is warned about before it is congested. i2pd's defaults are 10,000
	// tunnels and 100 %, and it begins to refuse tunnels at 70 % of either limit.
	minTransitTunnels = 1000
	minShare          = 50
	// minBandwidth is the lowest limit in KB/s that counts as a deliberate one, for a metered connection.
	minBandwidth = 128
	// testedVersion is the API version of i2pd 3.0, the newest release with which the tests have run.
	testedVersion = 71
	// advisedPort is the port that the example of earlier releases gave to every edge.
	advisedPort = 23456
	// staleAge is twice the interval at which a running i2pd renews its RouterInfo.
	staleAge = 80 * time.Minute
)

var noNTCP2 = &Finding{NoNTCP2, true, "the edge has NTCP2 switched off",
	"set enabled = true and published = true under [ntcp2] in i2pd.conf, and restart i2pd"}

var yggdrasil = netip.MustParsePrefix("200::/7")

// Findings returns all reasons why the edge is unsuitable, the refusals first.
func (e *Edge) Findings(now time.Time) (all []*Finding) {
	const restart = " in i2pd.conf, and restart i2pd"
	add := func(found bool, kind Kind, refused bool, problem, fix string) {
		if found {
			all = append(all, &Finding{kind, refused, problem, fix})
		}
	}
	caps := e.Info.Options["caps"]
	version := e.Info.Options["router.version"]
	_, hasKey := e.Info.Identity.EncryptionKey()
	add(e.compareVersion(minVersion) < 0 || !hasKey, TooOld, true,
		fmt.Sprintf("the edge is older than i2pd 2.54 (API %.20s), and would reveal the Onelease router to the network", version),
		"upgrade it (apt install i2pd, on Debian 13 or later), and restart it")
	add(strings.Contains(caps, "f"), Floodfill, true,
		"the edge is a floodfill, and would reveal the Onelease router in its answers", "set floodfill = false"+restart)
	add(slices.ContainsFunc(e.Info.Addresses, isYggdrasil) || e.config.isOn("meshnets.yggdrasil"), Yggdrasil, true,
		"the edge uses Yggdrasil, and would look for the Onelease router in the network after a crash", "set yggdrasil = false under [meshnets]"+restart)
	if len(e.ntcp2()) == 0 || e.config.isOff("ntcp2.enabled") || e.config.isOff("ntcp2.published") {
		all = append(all, noNTCP2)
	}
	const orI2CP = restart + ", or use its I2CP port instead, as in --router NAME=127.0.0.1:7654"
	add(e.config["ntcp2.proxy"] != "", Closed, true,
		"the edge uses a proxy for NTCP2, and so does not listen", "remove ntcp2.proxy"+orI2CP)
	add(e.config.isOn("stan"), Closed, true,
		"the edge is set up for limited connectivity, and so does not listen", "remove stan"+orI2CP)
	add(e.config.isOff("ipv4"), Closed, true,
		"the edge has IPv4 switched off, which Onelease needs to connect to it", "set ipv4 = true"+orI2CP)
	restricted := e.config["trust.routers"] != "" || e.config["trust.family"] != ""
	add(e.config.isOn("trust.enabled") && restricted, Closed, true,
		"the edge accepts only the routers of trust.routers and trust.family", "set enabled = false under [trust]"+orI2CP)
	add(strings.Contains(caps, "G") || e.config.isOn("notransit"), NoTransit, false,
		"the edge accepts no transit tunnels, or is shutting down, so it builds none of ours", "set notransit = false"+restart)
	hasSSU2 := slices.ContainsFunc(e.Info.Addresses, func(a i2p.RouterAddress) bool { return a.Style == "SSU2" })
	add(strings.Contains(caps, "U") && !hasSSU2, Unreachable, false,
		"the edge is firewalled and has SSU2 switched off, so inbound tunnels cannot reach it", "set enabled = true under [ssu2]"+restart)
	add(e.config.isOn("trust.hidden"), Unreachable, false,
		"the edge is hidden, so the last hop of an inbound tunnel may not find it", "set hidden = false under [trust]"+restart)
	add(!strings.Contains(caps, "X") && e.BandwidthLimit() < minBandwidth, LowBandwidth, false,
		"the edge's bandwidth class is below X, so it refuses our tunnels whenever it is busy",
		fmt.Sprintf("set bandwidth = X, or on a metered connection a number of at least %d, and share = 100%s", minBandwidth, restart))
	add(strings.ContainsAny(caps, "DE"), Congested, false,
		"the edge reports congestion, and refuses some of our tunnels", e.CongestionFix())
	add(e.config.isBelow("limits.transittunnels", minTransitTunnels), TransitLimit, false,
		fmt.Sprintf("the edge carries at most %s transit tunnels, which strangers use up", e.config["limits.transittunnels"]),
		"set transittunnels = 1000000 under [limits]"+restart)
	add(e.config.isBelow("share", minShare), TransitLimit, false,
		fmt.Sprintf("the edge gives transit tunnels, and so ours, only %s %% of its bandwidth", e.config["share"]), "set share = 100"+restart)
	add(e.limitsOpenFiles(), Resources, false,
		fmt.Sprintf("the edge limits itself to %s open files, which strangers' connections use up", e.config["limits.openfiles"]),
		"set openfiles = 0 under [limits]"+restart)
	add(now.Sub(e.Info.Published) > staleAge, Stale, false,
		fmt.Sprintf("%s in %s is %v old", infoFile, e.Dir, now.Sub(e.Info.Published).Round(time.Minute)),
		"run systemctl start i2pd, or name the directory that it really uses")
	add(e.Network() == publicNetwork && e.config.isOff("reservedrange"), ReservedRange, false,
		"strangers can make the edge connect to your local network", "set reservedrange = true"+restart)
	return all
}

// Advice returns a warning that does not affect the edge's work, or nil. It is for the doctor.
func (e *Edge) Advice() *Finding {
	isAdvised := func(a i2p.RouterAddress) bool { return parsePort(a.Options["port"]) == advisedPort }
	if e.config.ntcp2Port() != advisedPort && !slices.ContainsFunc(e.Info.Addresses, isAdvised) {
		return nil
	}
	return &Finding{CommonPort, false,
		fmt.Sprintf("the edge has port %d, which earlier releases advised, so readers of the netDB can guess that it is an edge", advisedPort),
		choosePort + " in i2pd.conf, and restart i2pd"}
}

// compareVersion compares the edge's API version with 0.9.minor. An invalid version counts as 0.0.0.
func (e *Edge) compareVersion(minor int) int {
	var v [3]int
	fmt.Sscanf(e.Info.Options["router.version"], "%d.%d.%d", &v[0], &v[1], &v[2])
	return slices.Compare(v[:], []int{0, 9, minor})
}

// Untested returns a warning if the edge is newer than any i2pd that was tested, or "".
func (e *Edge) Untested() string {
	if e.compareVersion(testedVersion) <= 0 {
		return ""
	}
	return fmt.Sprintf("this i2pd (API %.20s) is newer than 3.0, the newest that was tested; "+
		"that it keeps the Onelease router secret rests on undocumented behaviour: look for a newer Onelease", e.Info.Options["router.version"])
}

func isYggdrasil(a i2p.RouterAddress) bool {
	host, err := netip.ParseAddr(a.Options["host"])
	return err == nil && yggdrasil.Contains(host)
}

// Refusal returns the first finding that forbids the use of the edge, or nil.
func Refusal(findings []*Finding) error {
	for _, f := range findings {
		if f.Refused {
			return f
		}
	}
	return nil
}
