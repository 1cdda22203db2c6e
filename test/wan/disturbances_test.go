//go:build linux

package wan

import (
	"fmt"
	"slices"
	"time"
)

// A layout is a kind of site, and the part of it that is disturbed.
type layout struct {
	name  string // for -layouts
	title string
	kind  siteKind
	// redundant means that one of three members is disturbed. Otherwise all members are.
	redundant bool
}

var layouts = []*layout{
	{"edge", "one edge", siteKind{edges: true, alone: true}, false},
	{"edges", "one of three edges", siteKinds["edge"], true},
	{"machine", "one of three machines", siteKinds["cluster"], true},
	{"machines", "all three machines", siteKinds["cluster"], false},
	{"single", "a cluster of one", siteKind{edges: true, cluster: true, alone: true}, false},
}

// A scope says how a disturbance can be combined with others.
type scope int

const (
	mild        scope = iota // leaves the site's tunnels alive, so that another can follow
	harsh                    // may leave idle visitors with dead leases for ten minutes
	atStart                  // a condition in which the site starts
	networkWide              // affects all sites, so it needs a network of its own
)

// A disturbance is a row of the table.
type disturbance struct {
	name  string // for -disturbances
	title string
	scope scope
	lasts time.Duration // zero for an instant, or if inject decides
	// inject returns when the disturbance has ended. If the scope is atStart, it runs before the start.
	inject      func(*incident) error
	clock       bool // the machines need a clock of their own
	clusterOnly bool
	// restart means that Onelease restarts while a download is open. No visitor may wait for longer than
	// maskedTarget, during the stop or after the start.
	restart bool
	inTurn  bool // the members are disturbed one after another
}

// coldStart is measured on every site that starts in ordinary conditions.
var coldStart = &disturbance{name: "start", title: "cold start", scope: atStart, inject: func(*incident) error { return nil }}

var disturbances = slices.Concat(
	[]*disturbance{
		coldStart,
		{name: "none", title: "none", lasts: 20 * time.Second, inject: (*incident).wait},
	},
	series("edge-pause", "edge paused for", (*incident).pauseEdge, 2, 7, 30, 120),
	[]*disturbance{
		{name: "edge-restart", title: "edge restarted", scope: harsh, inject: (*incident).restartEdge},
		{name: "edge-kill", title: "edge killed, back after 60 s", scope: harsh, lasts: time.Minute, inject: (*incident).killEdge},
		{name: "edge-new", title: "start behind a new edge", scope: atStart, inject: (*incident).emptyNetDB},
		{name: "edge-thread", title: "edge's netDb thread busy for 30 s", lasts: 30 * time.Second, inject: (*incident).holdNetDB},
	},
	series("onelease-pause", "Onelease paused for", (*incident).pauseOnelease, 2, 7, 30, 120),
	[]*disturbance{
		{name: "onelease-restart", title: "Onelease restarted", restart: true, inject: (*incident).restartOnelease},
		{name: "onelease-kill", title: "Onelease killed and started", restart: true, inject: (*incident).killOnelease},
		{name: "onelease-rolling", title: "Onelease restarted in turn", restart: true, inTurn: true, inject: (*incident).restartOnelease},
		{name: "starved", title: "machine runs 5 % of 60 s", lasts: time.Minute, inject: (*incident).starve},
		{name: "fsync", title: "fsync takes 3 s, for 60 s", lasts: time.Minute, inject: (*incident).slowFsync},
	},
	series("cut", "line cut for", (*incident).cutLine, 5, 20, 120, 900),
	[]*disturbance{
		packetLoss(5, mild), packetLoss(20, mild), packetLoss(50, harsh),
		{name: "address", title: "new public address", scope: harsh, inject: (*incident).renumber},
		wrongClock("clock-behind-90", "start with the clock 90 s behind", atStart, -90*time.Second),
		wrongClock("clock-ahead-600", "start with the clock 600 s ahead", atStart, 10*time.Minute),
		wrongClock("clock-step-forward", "clock stepped 90 s forwards", harsh, 90*time.Second),
		wrongClock("clock-step-back", "clock stepped 90 s back", harsh, -90*time.Second),
		{name: "builds", title: "most builds fail for 600 s", scope: networkWide, lasts: 10 * time.Minute, inject: (*incident).failBuilds},
		{name: "floodfills", title: "most floodfills silent for 300 s", scope: networkWide, lasts: 5 * time.Minute, inject: (*incident).silenceFloodfills},
		{name: "partition", title: "one-way partition for 60 s", lasts: time.Minute, inject: (*incident).partition, clusterOnly: true},
		{name: "vpn", title: "cut off from the other machines for 60 s", lasts: time.Minute, inject: (*incident).cutVPN, clusterOnly: true},
	},
)

// series returns a disturbance for each duration, in seconds.
func series(name, title string, inject func(*incident) error, durations ...int) (all []*disturbance) {
	for _, n := range durations {
		d := &disturbance{name: fmt.Sprint(name, "-", n), title: fmt.Sprintf("%s %d s", title, n), lasts: time.Duration(n) * time.Second, inject: inject}
		if d.lasts > time.Minute {
			d.scope = harsh
		}
		all = append(all, d)
	}
	return all
}

func packetLoss(percent int, s scope) *disturbance {
	return &disturbance{
		name: fmt.Sprint("loss-", percent), title: fmt.Sprintf("%d %% loss for 120 s", percent), scope: s, lasts: 2 * time.Minute,
		inject: func(in *incident) error { return in.losePackets(percent) },
	}
}

func wrongClock(name, title string, s scope, offset time.Duration) *disturbance {
	return &disturbance{name: name, title: title, scope: s, clock: true, inject: func(in *incident) error { return in.setClock(offset) }}
}

// appliesTo reports whether the table has a cell for the disturbance in a layout. A disturbance of the
// network cannot affect one member only, so it appears once for each kind of site. One machine cannot
// start with a wrong clock, because the cluster refuses its join.
func (d *disturbance) appliesTo(l *layout) bool {
	switch {
	case l.kind.cluster && l.kind.alone: // differs from one edge only in how it keeps its sessions
		return d.restart && !d.inTurn
	case d.inTurn:
		return l.kind.cluster && !l.redundant
	case d.clusterOnly:
		return l.kind.cluster && l.redundant
	case d.scope == networkWide, d.startsWithWrongClock():
		return !l.kind.cluster || !l.redundant
	}
	return true
}

func (d *disturbance) startsWithWrongClock() bool { return d.clock && d.scope == atStart }

// isMasked reports whether undisturbed members remain, so that visitors should not wait at all.
func (d *disturbance) isMasked(l *layout) bool {
	return l.redundant && (d.scope == mild || d.scope == harsh)
}
