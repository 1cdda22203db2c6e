package doctor

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"path/filepath"
	"strings"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router/edgedir"
	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/operator/setup/tunnelconf"
)

// An Edge is an i2pd that is the only peer of an Onelease router.
type Edge struct {
	// Dir is its data directory. Address overrides where to connect, if it is valid.
	Dir     string
	Address netip.AddrPort
	// InUse means that the running process has named the edge. That process reports on the connection and
	// the tunnels itself, so only the edge's files are checked.
	InUse bool
}

// edges checks each edge's directory, connects to it, and looks for its tunnels that have our keys.
func (r *run) edges() {
	destinations := r.destinations()
	for _, e := range r.cfg.Edges {
		r.start(checkEdge, e.Dir, func(ctx context.Context) []Result { return r.edge(ctx, e) })
		if len(destinations) > 0 {
			r.start(checkDuplicate, e.Dir, func(context.Context) []Result { return edgeTunnels(e.Dir, destinations) })
		}
		if !e.InUse {
			r.start(checkTunnels, e.Dir, func(context.Context) []Result { return r.withoutI2CP(e.Dir, len(destinations) > 0) })
		}
	}
	for _, dir := range r.cfg.UnreachableEdges {
		r.start(checkEdge, dir, func(context.Context) []Result {
			return unknown(checkEdge, dir, "the running process uses this directory, but doctor cannot find it: run doctor as the same user, or give the edge's path with --router NAME=DIR")
		})
	}
}

func (r *run) edge(ctx context.Context, e Edge) (results []Result) {
	edge, err := edgedir.Read(e.Dir)
	if err != nil {
		return edgeFault(e.Dir, err)
	}
	findings := edge.Findings(time.Now())
	for _, f := range findings {
		results = append(results, edgeFault(e.Dir, f)...)
	}
	local, _ := r.cfg.EdgeSources() // if there are no local addresses, Target reports the problem
	for _, advice := range []*edgedir.Finding{edgedir.Exposure(local), edge.Advice(), edge.FilesAdvice(), edge.IVAdvice()} {
		if advice != nil {
			results = append(results, edgeFault(e.Dir, advice)...)
		}
	}
	results = append(results, exposedInfos(edge)...)
	isRefused := edgedir.Refusal(findings) != nil // such an edge could pass on that an Onelease router has connected
	if !e.InUse && !isRefused {
		results = append(results, r.connectEdge(ctx, edge, e.Address, local, len(results) == 0)...)
	}
	if e.InUse && len(results) == 0 {
		results = passed(checkEdge, e.Dir, "i2pd's settings are suitable")
	}
	return append(results, edgeNotes(edge)...)
}

// edgeNotes names the properties of an edge that the checks cannot vouch for.
func edgeNotes(edge *edgedir.Edge) (results []Result) {
	if edge.ConfigErr != nil {
		results = unknown(checkEdge, edge.Dir, fmt.Sprintf("its settings were not checked, because no i2pd.conf was found or could be read (%v): link the file that it uses into %s",
			edge.ConfigErr, edge.Dir))
	}
	if warning := edge.Untested(); warning != "" {
		results = append(results, unknown(checkEdge, edge.Dir, warning)...)
	}
	return results
}

// maxNamedFiles limits how many files a result lists.
const maxNamedFiles = 3

func exposedInfos(edge *edgedir.Edge) []Result {
	if !edge.IsFloodfill() {
		return nil
	}
	files := edge.SavedInfos()
	if len(files) == 0 {
		return nil
	}
	named := strings.Join(files[:min(len(files), maxNamedFiles)], ", ")
	if more := len(files) - maxNamedFiles; more > 0 {
		named += fmt.Sprintf(" and %d more", more)
	}
	return faultResult("edge-exposes", edge.Dir, fmt.Sprintf("as a floodfill, i2pd hands out the RouterInfos of Onelease routers in %s; stop i2pd, and run: grep -rlZa 'caps=.%s' %s | xargs -0 rm",
		named, edgedir.HiddenCaps, userfile.Quote(filepath.Join(edge.Dir, edgedir.NetDB)+"/")))
}

// edgeFault returns the Result for an edgedir.Finding, whose text includes the exact fix.
func edgeFault(dir string, err error) []Result {
	f, ok := errors.AsType[*edgedir.Finding](err)
	switch {
	case !ok || f.Refused:
		return faultResult("edge-refused", dir, err.Error())
	case f.Kind == edgedir.Exposed:
		return faultResult("edge-address", dir, err.Error())
	}
	return faultResult("edge-limited", dir, err.Error())
}

// edgeTunnels checks that no server tunnel in the edge's files has one of the Destinations.
func edgeTunnels(dir string, destinations map[i2p.Hash]bool) (results []Result) {
	tunnels, err := readTunnels(dir)
	if err != nil {
		return unknown(checkDuplicate, dir, "i2pd's tunnels were not checked: "+err.Error())
	}
	for _, t := range tunnels {
		switch {
		case !t.Server:
		case t.Err != nil:
			results = append(results, unknown(checkDuplicate, dir, fmt.Sprintf("tunnel [%s] in %s was not checked: %v", t.Name, t.File, t.Err))...)
		case destinations[t.Destination]:
			results = append(results, faultResult("duplicate-here", dir, fmt.Sprintf("tunnel [%s] in %s serves %s", t.Name, t.File, t.Destination.Base32()))...)
		}
	}
	if len(results) == 0 {
		return passed(checkDuplicate, dir, "no tunnel in i2pd's files has the site's key; --console also finds one that was removed without a restart")
	}
	return results
}

func readTunnels(dir string) ([]tunnelconf.Tunnel, error) {
	edge, err := edgedir.Read(dir)
	if err != nil {
		return nil, err
	}
	if edge.ConfigErr != nil && !edge.Running {
		return nil, errors.New("neither its process nor its i2pd.conf was found, which name its tunnel files")
	}
	files, err := edge.TunnelFiles()
	if err != nil {
		return nil, err
	}
	return tunnelconf.Tunnels(dir, files)
}

// withoutI2CP lists the checks that doctor can make only through an I2CP port, for an Onelease router.
func (r *run) withoutI2CP(target string, hasDestinations bool) (results []Result) {
	const instead = "not checked for this kind of router: for a running site, onelease status reports "
	results = unknown(checkTunnels, target, instead+"whether it builds tunnels")
	if !hasDestinations || len(r.cfg.Routers) > 0 {
		return results
	}
	if r.cfg.Life != Stopped {
		results = append(results, unknown(checkNetDB, target, instead+"whether its LeaseSet is found")...)
	}
	return append(results, unknown(checkDuplicate, target, instead+"another machine that publishes it")...)
}
