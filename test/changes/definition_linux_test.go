package changes

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
)

// A definition is a list of sites. The first is the one without a [[site]] table.
type definition []site

const (
	mainSite = "main"
	// privateSite is private in every definition, because no change undoes privacy.
	privateSite = "club"
)

type site struct {
	name string
	// services begins with that of homePort.
	services []service
	// maxStreams is a limit whose change restarts the site, or 0.
	maxStreams int
	oneAtATime []string
	// clients make the site private.
	clients []string
}

type kind string

const (
	proxy  kind = "proxy"
	static kind = "site"
	plugin kind = "plugin"
	sam    kind = "sam"
)

var kinds = []kind{proxy, static, plugin, sam}

const (
	homePort = 80
	// bookPort is that of the plugin bookName, which keeps its name, and so its data, from one definition to the other.
	bookPort = 83
	bookName = "book"
)

// ports are those that services may have, and that visitors try.
var ports = []int{homePort, 81, 82, bookPort}

type service struct {
	kind kind
	// name is empty for the default.
	name string
	port int
	// text is the page.
	text string
	// path is the name of the directory or the program.
	path string
	// friendsOnly gives a proxy an access list.
	friendsOnly bool
	// unmanaged gives up a plugin's data.
	unmanaged bool
	// savesAtStop makes a plugin keep its notes in memory until it stops.
	savesAtStop bool
	// defect is a fault of the service, on the machine defectOn or else on all.
	defect   fault
	defectOn string
}

// A fault is a reason to refuse a definition.
type fault string

const (
	noStart        fault = "plugin does not start"
	answers500     fault = "plugin answers 500"
	exitsLate      fault = "plugin exits on probation"
	killsHost      fault = "plugin kills its host"
	brokenTarget   fault = "target is broken"
	otherSiteFails fault = "another site fails"
	// The last three may be accepted, if they then take effect without moving a live copy.
	deletedClient fault = "a client is deleted"
	otherLiveCopy fault = "the list lacks the live copy"
	otherLimit    fault = "a limit changes"
)

var faults = []fault{noStart, answers500, exitsLate, killsHost, brokenTarget, otherSiteFails, deletedClient, otherLiveCopy, otherLimit}

func (f fault) mayBeAccepted() bool {
	return f == deletedClient || f == otherLiveCopy || f == otherLimit
}

func (d definition) clone() definition {
	d = slices.Clone(d)
	for i := range d {
		d[i].services = slices.Clone(d[i].services)
	}
	return d
}

// site returns the site with a name, or nil.
func (d definition) site(name string) *site {
	if i := slices.IndexFunc(d, func(s site) bool { return s.name == name }); i >= 0 {
		return &d[i]
	}
	return nil
}

func (s *site) hasSAM() bool { return s.services[0].kind == sam }

// serviceAt returns the service that gets a port's visitors, or nil. A SAM program gets all ports that no other has.
func (s *site) serviceAt(port int) *service {
	if i := slices.IndexFunc(s.services, func(v service) bool { return v.port == port }); i >= 0 {
		return &s.services[i]
	}
	if s.hasSAM() {
		return &s.services[0]
	}
	return nil
}

func (v service) called() string { return cmp.Or(v.name, v.path) }

func (s *site) plugins() []service {
	return slices.DeleteFunc(slices.Clone(s.services), func(v service) bool { return v.kind != plugin })
}

// hasPluginAt reports whether a site, which may be nil, has a plugin on a port.
func (s *site) hasPluginAt(port int) bool {
	return s != nil && slices.ContainsFunc(s.plugins(), func(v service) bool { return v.port == port })
}

// givingUpData returns a definition in which the plugins that next lacks are unmanaged, or nil if there are none.
func (d definition) givingUpData(next definition) (result definition) {
	d = d.clone()
	for _, s := range d {
		for i, v := range s.services {
			successor := next.site(s.name)
			isKept := successor != nil && slices.ContainsFunc(successor.plugins(), func(w service) bool { return w.called() == v.called() })
			if v.kind == plugin && !isKept {
				s.services[i].unmanaged = true
				result = d
			}
		}
	}
	return result
}

// mayLosePage reports whether a change needs "--drop page": it closes a port, or a SAM program must connect first.
func mayLosePage(from, to definition) bool {
	for _, next := range to {
		prev := from.site(next.name)
		if next.hasSAM() && (prev == nil || !prev.hasSAM() || prev.maxStreams != next.maxStreams) {
			return true
		}
		isClosed := func(port int) bool { return prev.serviceAt(port) != nil && next.serviceAt(port) == nil }
		if prev != nil && slices.ContainsFunc(ports, isClosed) {
			return true
		}
	}
	return false
}

// A generator makes the definitions of one scenario.
type generator struct {
	*rand.Rand
	machines int
	command  command
	texts    int
	// book is the site that gets the plugin bookName if both definitions have it, and otherwise the first does.
	book string
	// bookSavesAtStop is that plugin's savesAtStop.
	bookSavesAtStop bool
}

func pick[T any](g *generator, from ...T) T { return from[g.IntN(len(from))] }

func (g *generator) oneIn(n int) bool { return g.IntN(n) == 0 }

// pair returns two definitions, each of which the command must accept after the other.
func (g *generator) pair() (a, b definition) {
	for _, name := range []string{mainSite, "blog", privateSite} {
		first := g.site(name)
		second := g.edit(first)
		switch presence := g.IntN(6); {
		case name == mainSite || presence < 2:
			a, b = append(a, first), append(b, second)
		case presence == 2:
			a = append(a, first)
		case presence == 3:
			b = append(b, second)
		}
	}
	if g.book == "" {
		return a, b
	}

	if a.site(g.book) == nil || b.site(g.book) == nil {
		g.book = mainSite
	}
	for _, s := range []*site{a.site(g.book), b.site(g.book)} {
		s.services = append(slices.Clone(s.services), g.newBook())
	}
	return a, b
}

func (g *generator) newBook() service {
	g.texts++
	return service{kind: plugin, name: bookName, port: bookPort, text: fmt.Sprint("book-", g.texts), path: "book", savesAtStop: g.bookSavesAtStop}
}

func (g *generator) site(name string) site {
	s := site{name: name, services: g.services(name, nil), maxStreams: pick(g, 0, 500)}
	if name == privateSite {
		s.clients = []string{"first", "second"}
	}
	if g.machines > 1 && g.oneIn(2) {
		s.oneAtATime = g.list()
	}
	return s
}

func (g *generator) list() []string { return pick(g, []string{"m1"}, []string{"m1", "m2"}) }

// edit returns another version of a site. Only its services can be reloaded.
func (g *generator) edit(s site) site {
	s.services = g.services(s.name, s.services)
	if g.command == reload {
		return s
	}
	if g.oneIn(3) {
		s.maxStreams += 100
	}
	if g.machines > 1 && g.oneIn(2) {
		s.oneAtATime = pick(g, nil, g.list(), g.list())
	}
	return s
}

// services returns a service for homePort, and sometimes a second one. They keep parts of the previous ones.
func (g *generator) services(site string, previous []service) []service {
	all := []service{g.service(site, pick(g, kinds...), homePort)}
	if g.oneIn(2) {
		all = append(all, g.service(site, pick(g, proxy, static, plugin), pick(g, 81, 82)))
	}

	for i := range min(len(all), len(previous)) {
		switch g.IntN(5) {
		case 0:
			all[i] = previous[i]
		case 1:
			all[i] = g.service(site, previous[i].kind, previous[i].port)
		}
	}
	if len(all) > 1 {
		all[1].name = pick(g, "app", "other")
		if all[1].name == all[0].name {
			all[1].name = "web"
		}
	}
	return all
}

func (g *generator) service(site string, k kind, port int) service {
	if k == sam {
		return service{kind: sam, port: port, text: samText(site)}
	}
	g.texts++
	return service{
		kind: k, name: pick(g, "", "app", "web"), port: port, text: fmt.Sprintf("%s-%s-%d", site, k, g.texts),
		path: pick(g, "notes-1.0", "notes-1.1"), friendsOnly: k == proxy && g.oneIn(2),
	}
}

// samText is the page of a site's SAM program, which is no part of a definition.
func samText(site string) string { return site + "-sam" }

// withFault returns next with a step's fault, or nil if that does not apply to a change from now.
func (g *generator) withFault(st step, now, next definition) definition {
	f, inBook := st.fault, st.inBook
	next = next.clone()
	last := machineName(g.machines - 1)
	breakHome := func(s *site, k kind, defect fault, machine string) {
		home := g.service(s.name, k, homePort)
		home.name, home.defect, home.defectOn = pick(g, s.services[0].name, "broken"), defect, machine
		if len(s.services) > 1 && home.name == "" {
			home.name = "broken"
		}
		s.services[0] = home
	}
	// A plugin runs only on the machine with its data, so it has its defect on all.
	breakPlugin := func() {
		if !inBook {
			breakHome(&next[0], plugin, f, "")
			return
		}
		services := next.site(g.book).services
		book := g.newBook()
		book.defect = f
		services[len(services)-1] = book
	}
	kept := func(is func(s site) bool) *site {
		for _, s := range now {
			if is(s) && next.site(s.name) != nil {
				return next.site(s.name)
			}
		}
		return nil
	}

	switch f {
	case noStart, answers500, exitsLate, killsHost:
		breakPlugin()
	case brokenTarget:
		machine := last
		if now[0].oneAtATime != nil || len(now[0].plugins())+len(next[0].plugins()) > 0 {
			machine = "" // on all, since only the live copy's target must work
		}
		breakHome(&next[0], proxy, f, machine)
	case otherSiteFails:
		s := kept(func(s site) bool { return s.name != mainSite })
		if s == nil {
			return nil
		}
		breakHome(s, plugin, exitsLate, "")
	case deletedClient:
		s := kept(func(s site) bool { return len(s.clients) > 1 })
		if s == nil {
			return nil
		}
		s.clients = s.clients[:1]
	case otherLiveCopy:
		s := kept(func(s site) bool { return len(s.oneAtATime) > 0 })
		if s == nil {
			return nil
		}
		s.oneAtATime = []string{last}
	case otherLimit:
		for i := range next {
			next[i].maxStreams++
		}
	}

	// A revision that fails also asks for what no revert could undo.
	if g.command == apply && !f.mayBeAccepted() {
		next[0].clients = pick(g, nil, []string{"first"})
		if g.machines > 1 && now[0].oneAtATime == nil {
			next[0].oneAtATime = []string{"m1"}
		}
	}
	return next
}

func (d definition) String() string {
	var b strings.Builder
	for _, s := range d {
		fmt.Fprintf(&b, "  site %s: max-streams %d, one-at-a-time %v, clients %v\n", s.name, s.maxStreams, s.oneAtATime, s.clients)
		for _, v := range s.services {
			fmt.Fprintf(&b, "    %+v\n", v)
		}
	}
	return b.String()
}
