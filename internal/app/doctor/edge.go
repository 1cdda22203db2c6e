package doctor

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"time"

	"github.com/onelease/onelease/internal/protocol/edgedir"
)

// An Edge is an i2pd that is the only peer of an Onelease router.
type Edge struct {
	// Dir is its data directory. Address overrides where to connect, if it is valid.
	Dir     string
	Address netip.AddrPort
}

// edges checks each edge's directory, and that its NTCP2 port is open. It sends nothing.
func (r *run) edges() {
	for _, e := range r.cfg.Edges {
		r.start(checkEdge, e.Dir, func(ctx context.Context) []Result { return r.edge(ctx, e) })
	}
}

func (r *run) edge(ctx context.Context, e Edge) (results []Result) {
	edge, err := edgedir.Read(e.Dir)
	if err != nil {
		return edgeFault(e.Dir, err)
	}
	for _, f := range edge.Findings(time.Now()) {
		results = append(results, edgeFault(e.Dir, f)...)
	}
	if advice := edge.Advice(); advice != nil {
		results = append(results, edgeFault(e.Dir, advice)...)
	}
	local, _ := r.cfg.EdgeSources() // if there are no local addresses, Target reports the problem
	target, err := edge.Target(e.Address, local)
	if f, ok := errors.AsType[*edgedir.Finding](err); ok && f.Kind == edgedir.NoNTCP2 {
		return results // Findings has reported it
	} else if err != nil {
		return append(results, edgeFault(e.Dir, err)...)
	}
	options := target.Addresses[0].Options
	addr := net.JoinHostPort(options["host"], options["port"])
	conn, err := r.cfg.Dial(ctx, addr)
	if err != nil {
		return append(results, faultResult("edge-down", e.Dir, fmt.Sprintf("cannot connect to %s: %v", addr, err))...)
	}
	conn.Close()
	if ahead, err := edge.ClockAhead(); err == nil && ahead.Abs() >= edgedir.MaxClockOffset {
		detail := fmt.Sprintf("i2pd's time differs from this machine's clock by %v", ahead.Abs().Round(time.Second))
		results = append(results, faultResult("edge-clock", e.Dir, detail)...)
	}
	if len(results) == 0 {
		return passed(checkEdge, e.Dir, "i2pd is suitable, and listens at "+addr+settingsNote(edge))
	}
	return results
}

// settingsNote qualifies the verdict on an edge whose configuration file is unknown.
func settingsNote(edge *edgedir.Edge) string {
	if edge.ConfigFile != "" {
		return ""
	}
	return "; no i2pd.conf was found, so its settings were not checked: link the file into " + edge.Dir
}

// edgeFault returns the Result for an edgedir.Finding, whose text includes the exact fix.
func edgeFault(dir string, err error) []Result {
	if f, ok := errors.AsType[*edgedir.Finding](err); ok && !f.Refused {
		return faultResult("edge-limited", dir, err.Error())
	}
	return faultResult("edge-refused", dir, err.Error())
}
