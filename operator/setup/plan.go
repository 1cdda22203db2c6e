package setup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router/edgedir"
	"github.com/onelease/onelease/i2p/router/linkaddr"
	"github.com/onelease/onelease/i2p/router/redact"
	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/machine/revision"
	"github.com/onelease/onelease/machine/upprocess"
	"github.com/onelease/onelease/operator/setup/tunnelconf"
)

// Options describe the goal. The zero value takes over i2pd's server tunnels, on one machine.
type Options struct {
	// Cluster, Listen and Name are the settings of onelease up.
	Cluster, Listen, Name string
	// Join is the file of an invitation, or of a token.
	Join string
	// Proxy is a URL and Site a directory, to serve at a new address instead of i2pd's tunnels.
	Proxy, Site string
	// Definition is a file of onelease apply, whose sites are served instead.
	Definition string
	// Skip and Drop are as in tunnelconf.Options. Drop also names the accepted losses of a handover.
	Skip, Drop []string
	// Share names the tunnels or sites that a cluster may serve from this machine although they are not HTTP.
	Share []string
	// Follow sets follow-revisions. If it is nil, a new configuration follows them.
	Follow *bool
	// Restore, if set, has the sites.
	Restore *Restore
}

// A Plan lists the changes that lead to a goal.
type Plan struct {
	host    *Machine
	edge    *edgedir.Edge
	changes []change
	notes   []string
	undo    bool

	// site and address are the states of those units before the plan.
	site, address unitState
	sandbox       sandbox // the site's

	restartI2pd     bool
	needsAddress    bool // the machine has no address from which i2pd accepts connections
	hasFixedAddress bool // it has linkaddr.Fixed
	hasSoundAddress bool // it has a link address that needs no repair
	restartSite     bool
	usesToken       bool
	// becomesFloodfill means that an undo makes i2pd a floodfill again, which must not find the
	// RouterInfos that it has saved of Onelease's routers.
	becomesFloodfill bool
	// takesOver means that i2pd stops serving a site, which is down until Onelease serves it.
	takesOver bool
	// imports means that the configuration is being converted from the tunnels.
	imports bool
	// restores means that the state directory comes from a backup.
	restores bool
	// definition is nil without Options.Definition.
	definition *revision.Bundle
	// expected is the revision of that, an invitation or a backup, or nil.
	expected *revision.Manifest
	// rejoins means that a former member joins with a new directory.
	rejoins bool
	// awaitsOthers means that the cluster has no majority until other machines are set up too.
	awaitsOthers bool
	peers        []string // the machines of an invitation

	config       upprocess.Config
	invitedSites map[string]i2p.Hash // the addresses in an invitation or a backup, by name
	edgeAddress  netip.AddrPort      // from the site's configuration, and usually zero
	socket       string              // the site's control socket
	destinations []i2p.Hash          // the sites' addresses, as far as they are known
}

func (p *Plan) add(c change) { p.changes = append(p.changes, c) }
func (p *Plan) notef(format string, args ...any) {
	p.notes = append(p.notes, fmt.Sprintf(format, args...))
}

// newPlan returns an empty plan, and the state of i2pd's unit.
func (h *Machine) newPlan(ctx context.Context, undo bool) (p *Plan, i2pd unitState, err error) {
	p = &Plan{host: h, undo: undo}
	p.edge, i2pd, err = h.findEdge(ctx, undo)
	if err != nil {
		return nil, i2pd, err
	}
	p.site, err = h.unit(ctx, siteUnit)
	if err != nil {
		return nil, i2pd, err
	}
	p.sandbox, err = h.sandbox(ctx, siteUnit)
	if err != nil {
		return nil, i2pd, err
	}
	p.address, err = h.unit(ctx, addressUnit)
	return p, i2pd, err
}

// Plan returns the changes that make the machine serve its sites behind its i2pd.
func (h *Machine) Plan(ctx context.Context, o Options) (*Plan, error) {
	p, i2pd, err := h.newPlan(ctx, false)
	if err != nil {
		return nil, err
	}
	files, err := p.edge.TunnelFiles()
	if err != nil {
		return nil, err
	}
	tunnels, err := tunnelconf.Tunnels(p.edge.Dir, files)
	if err != nil {
		return nil, err
	}
	if warning := p.edge.Untested(); warning != "" {
		p.notef("%s", warning)
	}
	p.edge.Memory = h.memoryOf(i2pd)
	target, err := p.planEdge()
	if err != nil {
		return nil, err
	}
	if err := p.planAccess(i2pd); err != nil {
		return nil, err
	}
	if i2pd.staysDown {
		p.addDropIn(restartDropIn, "[Service]\nRestart=on-failure\nRestartSec=5\n")
	}
	p.planResources(i2pd)
	if p.planConfigLink() {
		target = netip.AddrPort{} // the unit finds it
	}
	edgeChanges := len(p.changes)
	if o.Definition != "" {
		if err := p.readDefinition(ctx, o.Definition); err != nil {
			return nil, err
		}
	}
	if err := p.planSite(o, target, files, tunnels); err != nil {
		return nil, err
	}
	if err := p.planDropIns(tunnels); err != nil {
		return nil, err
	}
	p.restartSite = len(p.changes) > edgeChanges || !p.site.active
	if err := p.planTakeover(tunnels, o.Skip); err != nil {
		return nil, err
	}
	if p.takesOver {
		if err := p.checkTakeover(o, files, tunnels); err != nil {
			return nil, err
		}
	}
	// The unit is enabled last. Without that, an earlier run may have been cut off after its edits.
	p.restartI2pd = p.restartI2pd || !p.site.enabled
	return p, p.preflight(ctx)
}

// planEdge edits i2pd.conf, and returns the address at which i2pd then accepts connections.
func (p *Plan) planEdge() (target netip.AddrPort, err error) {
	old, err := readText(p.edge.ConfigFile)
	if err != nil {
		return target, err
	}
	text, prepared, err := p.edge.Prepare(old, edgedir.FreePort(""))
	if err != nil {
		return target, err
	}
	if text != old {
		if err := p.addEdit(p.edge.ConfigFile, old, text); err != nil {
			return target, err
		}
		p.restartI2pd = true
	}
	if text != old && prepared.BandwidthLimit() == 0 {
		p.notef("i2pd will carry unlimited transit traffic. On a metered connection, first set bandwidth to a number, which setup keeps: see docs/edges.md")
	}
	local, err := p.host.addresses()
	if err != nil {
		return target, err
	}
	if advice := prepared.MemoryAdvice(); advice != nil {
		p.notef("%v", advice)
	}
	p.hasFixedAddress = slices.Contains(local, linkaddr.Fixed)
	p.hasSoundAddress = linkaddr.Find(local).IsValid() && edgedir.Exposure(local) == nil
	local = slices.DeleteFunc(local, linkaddr.Is)
	info, err := prepared.Target(netip.AddrPort{}, local)
	if err != nil {
		p.needsAddress = true
		info, err = prepared.Target(netip.AddrPort{}, append(local, linkaddr.Fixed)) // any link address has the same target
	}
	if err != nil {
		return target, err
	}
	if p.hasFixedAddress && !p.needsAddress {
		p.notef("%v", edgedir.Exposure([]netip.Addr{linkaddr.Fixed}))
	}
	target = edgedir.Endpoint(info)
	if p.needsAddress { // the edge is in no container, even if its new port is not open yet
		target = netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 0, 0, 1}), target.Port())
	}
	return target, nil
}

func (p *Plan) addEdit(path, old, text string) error {
	e, err := newEdit(path, old, text)
	p.add(e)
	return err
}

// planAccess lets i2pd's group read the files that the router needs, now and after i2pd rewrites them.
func (p *Plan) planAccess(i2pd unitState) error {
	g := grant{p.edge.Dir, map[string]fs.FileMode{}}
	err := fs.WalkDir(os.DirFS(p.edge.Dir), ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil {
			return ignoreMissing(err)
		}
		top, _, _ := strings.Cut(name, "/")
		needed := slices.Contains([]string{".", "router.info", "ntcp2.keys", edgedir.NetDB}, top)
		if !needed && entry.IsDir() {
			return fs.SkipDir
		}
		info, err := entry.Info()
		if err != nil {
			return ignoreMissing(err)
		}
		if bits := groupAccess(info.Mode()); needed && info.Mode()&bits != bits {
			g.modes[name] = info.Mode()
		}
		return nil
	})
	if len(g.modes) > 0 {
		p.add(g)
	}
	if i2pd.umask&0o050 != 0 && p.addDropIn(umaskDropIn, "[Service]\nUMask=0027\n") {
		p.restartI2pd = true
	}
	return err
}

func ignoreMissing(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// planConfigLink links i2pd.conf into the data directory, because the unit cannot see i2pd's command
// line. It reports whether the unit can then read i2pd's port.
func (p *Plan) planConfigLink() bool {
	inDir := filepath.Join(p.edge.Dir, "i2pd.conf")
	file, fileErr := os.Stat(p.edge.ConfigFile)
	dir, dirErr := os.Stat(p.edge.Dir)
	if fileErr != nil || dirErr != nil {
		return false
	}
	groupReads := file.Mode()&0o040 != 0 && ownerOf(file).gid == ownerOf(dir).gid
	if !groupReads && file.Mode()&0o004 == 0 {
		return false
	}
	if !userfile.Exists(inDir) {
		p.add(link{inDir, p.edge.ConfigFile})
	} else if other, err := os.Stat(inDir); err != nil || !os.SameFile(file, other) {
		p.notef("i2pd ignores %s, but Onelease's unit reads it: replace it with a link to %s", inDir, p.edge.ConfigFile)
		return false
	}
	return !p.edge.HasPortArgument()
}

// addDropIn creates a drop-in unless it exists, and reports whether it does so.
func (p *Plan) addDropIn(name, content string) bool {
	path := p.host.path(name)
	if userfile.Exists(path) {
		return false
	}
	p.add(&creation{path: path, content: "# Written by onelease setup.\n" + content, mode: 0o644, owner: p.host.admin})
	return true
}

// planDropIns gives the unit i2pd's group without its keys, and the address that it needs behind a NAT.
func (p *Plan) planDropIns(tunnels []tunnelconf.Tunnel) error {
	if path := p.host.path(edgeDropIn); !userfile.Exists(path) {
		p.add(link{path, p.host.path(packageDropIn)})
	}
	var secrets []string
	for _, name := range []string{"router.keys", "ssu2.keys", "destinations"} {
		secrets = append(secrets, filepath.Join(p.edge.Dir, name))
	}
	for _, t := range tunnels {
		if t.KeyFile != "" && !slices.Contains(secrets, t.KeyFile) {
			secrets = append(secrets, t.KeyFile)
		}
	}
	if p.needsAddress {
		p.addDropIn(addressDropIn, "# i2pd refuses connections from this machine's other addresses.\n[Unit]\nWants="+addressUnit+"\n")
	}
	return p.hideFromUnit(secrets)
}

// hideFromUnit adds paths to the drop-in for keys, which keeps those of the tunnels that were taken over.
func (p *Plan) hideFromUnit(paths []string) error {
	file := p.host.path(keysDropIn)
	old, err := readText(file)
	if ignoreMissing(err) != nil {
		return err
	}

	added := ""
	for _, path := range paths {
		if line := "InaccessiblePaths=" + strconv.Quote("-"+strings.ReplaceAll(path, "%", "%%")) + "\n"; !strings.Contains(old, line) {
			added += line
		}
	}
	if added == "" || p.addDropIn(keysDropIn, "[Service]\n"+added) {
		return nil
	}
	return p.addEdit(file, old, old+added)
}

// planTakeover disables the server tunnels that have the address of a site.
func (p *Plan) planTakeover(tunnels []tunnelconf.Tunnel, skip []string) error {
	var files []string
	names := map[string][]string{}
	for _, t := range tunnels {
		switch {
		case !t.Server:
		case !slices.Contains(p.destinations, t.Destination):
			p.notef("tunnel [%s] stays with i2pd; docs/setup.md shows how to take it over later", t.Name)
		case slices.Contains(skip, t.Name):
			return fmt.Errorf("--skip %s: Onelease serves that tunnel's address, and two programs cannot share one: skip every tunnel with its keys, and remove the site from %s if it is there",
				t.Name, p.host.path(configFile))
		default:
			if names[t.File] == nil {
				files = append(files, t.File)
			}
			names[t.File] = append(names[t.File], t.Name)
		}
	}
	for _, file := range files {
		old, err := readText(file)
		if err != nil {
			return err
		}
		e, err := newEdit(file, old, tunnelconf.Disable(old, names[file]))
		if err != nil {
			return err
		}
		p.add(tunnelsEdit{e, "comment out [" + strings.Join(names[file], "], [") + "], which Onelease takes over"})
		p.takesOver = true
		p.restartI2pd = true
	}
	return nil
}

// actions describes the commands for units, in their order.
func (p *Plan) actions() (all []string) {
	add := func(needed bool, text string) {
		if needed {
			all = append(all, text)
		}
	}
	add(p.stopsSite(), "stop and disable "+siteUnit)
	add(p.stopsAddress(), "stop "+addressUnit)
	add(p.startsAddress(), "start "+addressUnit+", which adds a random, filtered link address")
	add(p.replacesAddress(), "reload "+addressUnit+", which adds a random, filtered link address")
	add(p.needsAddress && p.hasFixedAddress, "remove "+linkaddr.Fixed.String()+", through which strangers can reach this machine")
	add(p.becomesFloodfill, "delete Onelease's RouterInfos from i2pd's netDb, because a floodfill would hand them out")
	add(p.restartI2pd, "restart "+i2pdUnit+", which interrupts its tunnels")
	add(p.restartSite && p.site.active, "restart "+siteUnit)
	add(p.restartSite && !p.site.active, "start "+siteUnit)
	add(p.enablesSite(), "enable "+siteUnit)
	return all
}

func (p *Plan) stopsSite() bool     { return p.undo && (p.site.active || p.site.enabled) }
func (p *Plan) enablesSite() bool   { return !p.undo && !p.site.enabled }
func (p *Plan) startsAddress() bool { return !p.undo && p.needsAddress && !p.address.active }
func (p *Plan) replacesAddress() bool {
	return !p.undo && p.needsAddress && p.address.active && !p.hasSoundAddress
}
func (p *Plan) stopsAddress() bool {
	return p.undo && p.needsAddress && p.address.active && !p.address.enabled
}

// Empty reports whether the machine is at the goal already.
func (p *Plan) Empty() bool { return len(p.changes) == 0 && len(p.actions()) == 0 }

// Describe writes the plan for the operator. It shows no secret, and no public IP address.
func (p *Plan) Describe(w io.Writer) {
	w = redact.Writer(w)
	fmt.Fprintf(w, "Found i2pd in %s, configured by %s.\n\n", p.edge.Dir, p.edge.ConfigFile)
	for _, c := range p.changes {
		fmt.Fprintln(w, strings.Join(c.describe(), "\n    "))
	}
	fmt.Fprintln(w, cmp.Or(strings.Join(p.actions(), "\n"), "No unit needs to be restarted."))
	p.DescribeNotes(w)
}

// DescribeNotes writes only the notes, which an empty plan may have too.
func (p *Plan) DescribeNotes(w io.Writer) {
	for _, note := range p.notes {
		fmt.Fprintln(redact.Writer(w), "Note: "+note)
	}
}
