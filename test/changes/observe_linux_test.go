package changes

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/unixsock"
	"github.com/onelease/onelease/test/testkit"
)

// facts are what can be observed of a deployment, by subject. They contain no keys, paths or times, so those of two
// deployments can be equal.
type facts map[string]string

// differences returns a line for each subject in which f differs from want.
func (f facts) differences(want facts) (lines []string) {
	all := maps.Clone(want)
	maps.Copy(all, f)
	for _, subject := range slices.Sorted(maps.Keys(all)) {
		if f[subject] != want[subject] {
			lines = append(lines, fmt.Sprintf("%s = %q, want %q", subject, f[subject], want[subject]))
		}
	}
	return lines
}

// A status holds the parts of /status.json that are compared.
type status struct {
	Ready  bool
	Checks []struct {
		Name, Text string
		OK         bool
	}
	Status struct {
		siteStatus
		Sites    []siteStatus
		Revision int
		Overview struct {
			Destinations []struct{ Name, State string }
		}
	}
}

type siteStatus struct {
	Name, Destination string
	Backend           struct {
		Services []struct {
			Name, Kind, Error string
			StandsBy          string `json:"stands_by"`
			Instances         []struct{ State, SHA256 string }
		}
	}
}

func (s *status) sites() []siteStatus {
	if len(s.Status.Sites) > 0 {
		return s.Status.Sites
	}
	s.Status.Name = mainSite
	return []siteStatus{s.Status.siteStatus}
}

// check returns the text of a check, and whether it passes or is absent.
func (s *status) check(name string) (text string, ok bool) {
	for _, c := range s.Checks {
		if c.Name == name {
			return c.Text, c.OK
		}
	}
	return "", true
}

// status asks the control socket, which costs far less than the command.
func (m *machine) status() (s status, err error) {
	transport := unixsock.Transport(filepath.Join(m.state(), "control.sock"))
	client := http.Client{Transport: transport, Timeout: visitTimeout}
	defer client.CloseIdleConnections()
	response, err := client.Get("http://up/status.json")
	if err != nil {
		return s, err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err == nil && json.Unmarshal(body, &s) != nil {
		err = fmt.Errorf("%s: %s", response.Status, bytes.TrimSpace(body))
	}
	return s, err
}

// isIncidental reports whether a check's result says nothing about the definition in force: it depends on the network
// or on the time since the start, or reports the last reload or data from earlier definitions.
func isIncidental(check string) bool {
	name, _, _ := strings.Cut(check[strings.LastIndex(check, "/")+1:], " ")
	return slices.Contains([]string{"reload", "data", "netdb", "builds", "reachability", "tolerance"}, name)
}

const (
	failing    = ": check "
	liveCopyOf = "live copy of "
)

var listedChoice = regexp.MustCompile(`^(\w+) serves alone.*; the order of preference is ([^;]*)`)

// report returns the status of all machines and the replicated state, and the addresses of the sites.
func (d *deployment) report() (f facts, addresses map[string]string) {
	f, addresses = facts{}, map[string]string{}
	for _, m := range d.machines {
		s, err := m.status()
		if err != nil {
			f[m.name+failing+"status"] = err.Error()
			continue
		}

		f[m.name+": ready"] = fmt.Sprint(s.Ready)
		for _, c := range s.Checks {
			site, isChoice := strings.CutSuffix(c.Name, "chosen")
			if match := listedChoice.FindStringSubmatch(c.Text); isChoice && match != nil {
				site = cmp.Or(strings.TrimSuffix(site, "/"), mainSite)
				f[m.name+": "+liveCopyOf+site], f[m.name+": list of "+site] = match[1], match[2]
			}
			// The machines' SAM ports differ.
			isExpected := c.Name == "settings" && strings.Contains(c.Text, "sam")
			isExpected = isExpected || strings.Contains(c.Text, "is split over") // as after unmanaged-data
			if !c.OK && !isIncidental(c.Name) && !isExpected {
				f[m.name+failing+c.Name] = c.Text
			}
		}
		for _, dest := range s.Status.Overview.Destinations {
			if dest.State != "retired" { // the cluster keeps the keys of a removed site
				f[m.name+": destination "+dest.Name] = dest.State
			}
		}
		for _, site := range s.sites() {
			addresses[site.Name] = site.Destination
			f[m.name+": address of "+site.Name] = d.describeAddress(site.Name, site.Destination)
			for _, v := range site.Backend.Services {
				subject := "service " + site.Name + "/" + v.Name
				f[m.name+": "+subject] = fmt.Sprint(v.Kind, v.Error)
				if v.StandsBy == "" { // without a list, any machine may have the data
					f[fmt.Sprint(subject, " runs ", v.Instances)] = "yes"
				}
			}
		}
	}
	return f, addresses
}

func (d *deployment) describeAddress(site, address string) string {
	switch public := d.keys[site].Destination.Base32(); {
	case address == public:
		return "public"
	case len(address) > len(public):
		return "private"
	}
	return "of other keys: " + address
}

// clients returns the clients of the private sites.
func (d *deployment) clients(addresses map[string]string) facts {
	f := facts{}
	for site, address := range addresses {
		if d.describeAddress(site, address) != "private" {
			continue
		}
		out, err := d.query(d.machines[0], "client", "list", "--site", site)
		_, list, _ := strings.Cut(out, "Clients")
		f["clients of "+site] = strings.Join(strings.Fields(list), " ")
		if err != nil {
			f["clients of "+site] = err.Error()
		}
	}
	return f
}

// These are the results of a visit without a page.
const (
	refused     = "refused"
	unreachable = "unreachable"
)

const visitTimeout = 10 * time.Second

// A cluster gives each visitor one machine, so there are several.
var visitors = []string{"friend", "stranger 1", "stranger 2", "stranger 3"}

func (d *deployment) visitors() []string { return visitors[:1+len(d.machines)] }

func pageSubject(site string, port int, visitor string) string {
	return fmt.Sprintf("page of %s:%d for %s", site, port, visitor)
}

// pages returns what new visitors get on each port.
func (d *deployment) pages(addresses map[string]string) facts {
	f := facts{}
	var mu sync.Mutex
	var visits sync.WaitGroup
	for _, name := range d.visitors() {
		visitor := d.openVisitor(name)
		defer visitor.Close()
		for site, address := range addresses {
			for _, port := range ports {
				visits.Go(func() {
					page := visit(d.ctx, visitor, address, port)
					mu.Lock()
					defer mu.Unlock()
					f[pageSubject(site, port, name)] = page
				})
			}
		}
	}
	visits.Wait()
	return f
}

// openVisitor returns a visitor that knows no LeaseSet yet. All have the key of a private site's first client.
func (d *deployment) openVisitor(name string) *onelease.Hosted {
	opening := onelease.Opening{Options: i2p.Mapping{
		"i2cp.leaseSetPrivKey": clientKey("first"), "inbound.quantity": "1", "outbound.quantity": "1",
	}}
	if name == "friend" {
		opening.Keys, opening.Fresh = d.friends[d.friendVisits%len(d.friends)], d.friendVisits < len(d.friends)
		d.friendVisits++
	}
	visitor, err := d.hosting.Open(d.ctx, opening)
	if err != nil {
		d.t.Fatalf("open %s: %v", name, err)
	}
	return visitor
}

// holdStreams starts slow requests to a site, from enough visitors to reach every machine.
func (d *deployment) holdStreams(site string) {
	for range 4 * len(d.machines) {
		visitor := d.openVisitor("stranger")
		conn, err := visitor.Host().DialContext(d.ctx, "i2p", fmt.Sprint(d.keys[site].Destination.Base32(), ":", homePort))
		testkit.Check(d.t, err)
		fmt.Fprintf(conn, "GET %s HTTP/1.1\r\nHost: %s\r\nConnection: close\r\n\r\n", slowPath, d.keys[site].Destination.Base32())
		go func() {
			defer visitor.Close()
			io.Copy(io.Discard, conn)
		}()
	}
}

func visit(ctx context.Context, visitor *onelease.Hosted, address string, port int) string {
	ctx, cancel := context.WithTimeout(ctx, visitTimeout)
	defer cancel()
	if _, err := visitor.Host().Lookup(ctx, address); err != nil {
		return unreachable
	}
	page, err := request(ctx, visitor, http.MethodGet, address, port, "/")
	switch {
	case err == nil:
		return page
	case ctx.Err() != nil || errors.Is(err, os.ErrDeadlineExceeded):
		return unreachable
	}
	return refused
}

func request(ctx context.Context, visitor *onelease.Hosted, method, address string, port int, path string) (string, error) {
	conn, err := visitor.Host().DialContext(ctx, "i2p", fmt.Sprint(address, ":", port))
	if err != nil {
		return "", err
	}
	defer conn.Close()
	deadline, _ := ctx.Deadline()
	conn.SetDeadline(deadline)
	defer context.AfterFunc(ctx, func() { conn.SetDeadline(time.Now()) })()

	fmt.Fprintf(conn, "%s %s HTTP/1.1\r\nHost: %s\r\nConnection: close\r\n\r\n", method, path, address)
	response, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		return "", err
	}
	body, err := io.ReadAll(response.Body)
	return fmt.Sprint(response.StatusCode, " ", string(body)), err
}

// promisedPages returns the pages that a definition describes. They tell when a fresh start is complete, and keep the
// comparison from passing because both deployments fail.
func (d *deployment) promisedPages(def definition) facts {
	f := facts{}
	for _, s := range def {
		for _, port := range ports {
			for _, name := range d.visitors() {
				page := refused
				if v := s.serviceAt(port); v != nil && (!v.friendsOnly || name == "friend") {
					page = "200 " + v.text
				}
				f[pageSubject(s.name, port, name)] = page
			}
		}
	}
	return f
}

// An observation is all that is compared.
type observation struct{ report, clients, pages facts }

// await calls look until that returns no problems, and fails the test with the last ones after settleTimeout.
func (d *deployment) await(what string, look func() (problems []string)) {
	d.t.Helper()
	began, last := time.Now(), ""
	for problems := look(); len(problems) > 0; problems = look() {
		if time.Since(began) > settleTimeout {
			d.t.Fatalf("%s:\n  %s", what, strings.Join(problems, "\n  "))
		}
		last = problems[0]
		time.Sleep(pollInterval)
	}
	if took := time.Since(began); took > visitTimeout {
		d.t.Logf("waited for %v; the last problem was %q", took.Round(time.Second), last)
	}
}

// observeStart waits until a fresh start is complete.
func (d *deployment) observeStart(def definition) (o observation) {
	d.t.Helper()
	d.await("a fresh start is incomplete", func() (problems []string) {
		var addresses map[string]string
		o.report, addresses = d.report()
		for subject, text := range o.report {
			if strings.Contains(subject, failing) {
				problems = append(problems, subject+": "+text)
			}
		}
		if len(problems) > 0 {
			return problems
		}

		o.pages = d.pages(addresses)
		if problems = o.pages.differences(d.promisedPages(def)); len(problems) > 0 {
			return problems
		}
		o.clients = d.clients(addresses)
		again, _ := d.report()
		return again.differences(o.report)
	})
	return o
}
