package oneleaserouters

import (
	"encoding/json"
	"fmt"
	"net"
	"net/http/httptest"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/operator/doctor"
	"github.com/onelease/onelease/operator/samvisit"
	"github.com/onelease/onelease/test/i2pd"
	"github.com/onelease/onelease/test/javai2p"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/samtest"
)

// visitedSites has a site on any port, one that needs a port, and that one with the doctor's remedy.
const visitedSites = `dir = %q
hops = 2
own-router = [{ name = "a", access = %q }]
[[site]]
name = "any"
service = [{ builtin = "proxy", settings = { target = %q } }]
[[site]]
name = "numbered"
service = [{ builtin = "proxy", settings = { target = %[3]q, port = 81 } }]
[[site]]
name = "remedied"
service = [{ builtin = "proxy", settings = { target = %[3]q, port = 81, default-port = true } }]
`

// TestDoctorVisitsThroughSAM visits through the SAM port of each i2pd in the cache. Java I2P's own bridge is in no
// package that the tests can install, so a scripted one leads to its router and its streaming library.
func TestDoctorVisitsThroughSAM(t *testing.T) {
	i2pd.Require(t)
	const floodfills = 5
	versions := map[int]string{}
	for i, dir := range testkit.Must(filepath.Glob(filepath.Join(testkit.Must(i2pd.CacheDir()), "i2pd-*"))) {
		versions[floodfills+i] = strings.TrimPrefix(filepath.Base(dir), "i2pd-")
	}
	w := newWorld(t, i2pd.Config{Version: i2pd.Newest, Versions: versions, Routers: floodfills + len(versions), Floodfills: floodfills})
	web := httptest.NewServer(handler)
	t.Cleanup(web.Close)
	s := &site{world: w, Process: i2pd.NewProcess("onelease up", filepath.Join(t.TempDir(), "log")), dir: filepath.Join(t.TempDir(), "site")}
	config := fmt.Sprintf(visitedSites, s.dir, filepath.Join(w.routers[0].dir, "router.access"), web.URL)
	s.args = []string{"up", "--config", testkit.TempFile(t, "up.toml", config, 0o600)}
	t.Cleanup(s.Kill)
	s.launch()

	for index, version := range versions {
		t.Run("i2pd "+version, func(t *testing.T) {
			samAddr := w.net.Router(index).SAMAddr()
			s.wantSAMVisits(t, samAddr, map[string]string{"any": "", "numbered": "sam-no-port", "remedied": ""})

			wantFailedLookup(t, samAddr)
			time.Sleep(15 * time.Second) // i2pd deletes a closed session in steps of 5 s
			conn, err := net.Dial("tcp", samAddr)
			if err != nil {
				t.Fatalf("the router has not survived the visits: %v", err)
			}
			conn.Close()
		})
	}
	t.Run("Java I2P", func(t *testing.T) {
		java := javai2p.Start(t, w.net, javai2p.Config{})[0].OpenVisitor(t, javai2p.VisitorOptions{})
		s.wantSAMVisits(t, samtest.Bridge{Dial: java.Dial}.Start(t), map[string]string{"any": "", "remedied": ""})
	})
}

// samAttempts is how often a visit is made, as the doctor advises, since a real router's tunnels may fail.
const samAttempts = 3

// wantFailedLookup visits a site that nobody has published.
func wantFailedLookup(t *testing.T, samAddr string) {
	for range samAttempts {
		r := samvisit.Fetch(t.Context(), samAddr, testkit.Keys(t).Destination.Base32(), 0)
		switch last := r.Steps[len(r.Steps)-1]; {
		case r.Err != nil && last.Name == samvisit.Tunnels:
			t.Logf("the router has built no tunnels: %v", r.Err)
		case r.Err != nil && last.Name == samvisit.Lookup:
			return
		default:
			t.Fatalf("a visit to an unpublished site = %+v, want a failed lookup", r)
		}
	}
	t.Errorf("after %d attempts, the router has built no tunnels", samAttempts)
}

// wantSAMVisits checks the fault that the doctor reports for each site, or "" for a page.
func (s *site) wantSAMVisits(t *testing.T, samAddr string, faults map[string]string) {
	for range samAttempts {
		out, _ := exec.CommandContext(t.Context(), s.world.program, "doctor", "--dir", s.dir, "--quick", "--json", "--visit", "--sam", samAddr).Output()
		var report doctor.Report
		testkit.Check(t, json.Unmarshal(out, &report))
		for _, r := range report.Results {
			name, isSAM := strings.CutSuffix(r.On, " through "+samAddr)
			want, isPending := faults[name]
			if !isSAM || !isPending {
				continue
			}
			t.Logf("%s %s: %s", r.State, name, r.Found)
			mayBeTunnels := r.Fault == "sam-visit-failed" || r.Fault == "sam-unusable"
			switch {
			case r.Fault == want && r.State != doctor.Unknown:
				delete(faults, name)
			case !mayBeTunnels:
				t.Fatalf("result = %+v, want the fault %q", r, want)
			}
		}
		if len(faults) == 0 {
			return
		}
	}
	t.Errorf("after %d attempts, these sites lack their results: %q", samAttempts, faults)
}
