package oneleaserouters

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/test/i2pd"
	"github.com/onelease/onelease/test/javai2p"
	"github.com/onelease/onelease/test/programs"
	"github.com/onelease/onelease/test/testkit"
)

// A notesMachine runs testdata/notes.py, with one worker and a database of its own.
type notesMachine struct {
	*applicationMachine
	data string
}

// A notesSite is three such machines, with a visitor on i2pd and one on Java I2P.
type notesSite struct {
	t        *testing.T
	machines []notesMachine
	visitors []visitor
	saved    []string
}

func startNotesSite(t *testing.T) *notesSite {
	const port = "4461"
	gunicorn := i2pd.RequireTool(t, "gunicorn")
	cfg := i2pd.Config{Version: i2pd.Newest, Routers: 10, Floodfills: 5, Killable: []int{9}, Args: map[int][]string{9: httpProxy(port)}}
	w := &testNetwork{t: t, program: programs.Build(t, "cmd/onelease"), net: i2pd.Start(t, cfg)}
	java := javai2p.Start(t, w.net, javai2p.Config{})[0]
	i2pd.Namespace(0).Shell(t, "nft add table ip notes; nft add chain ip notes edges '{ type filter hook output priority 0; }'")

	s := &notesSite{t: t}
	for i, name := range []string{"east", "west", "north"} {
		m := notesMachine{&applicationMachine{name: name}, t.TempDir()}
		m.machine = w.newMachine(41 + i)
		m.args = []string{w.program, "up", "--dir", m.dir, "--router", "a=" + m.edge.Dir(), "--name", name, "--cluster", m.address,
			"--proxy", "http://127.0.0.1:8000", "--one-at-a-time", "east", "--one-at-a-time", "west", "--one-at-a-time", "north"}
		m.web = newServer(t, m.ns, "notes of "+name, "env", "PYTHONDONTWRITEBYTECODE=1", "MACHINE="+name,
			gunicorn, "--chdir", m.data, "--pythonpath", testkit.Must(filepath.Abs("testdata")), "notes")
		m.web.start("Booting worker")
		// As in TestMachinesLosePower, visitors must not build their own tunnels through the edges.
		i2pd.Namespace(0).Shell(t, "nft add rule ip notes edges ip saddr '{ %v, %v }' ip daddr %v reject",
			w.net.Router(9).Addr().Addr(), java.Addr().Addr(), m.edge.Addr().Addr())
		s.machines = append(s.machines, m)
	}

	east := s.machines[0]
	east.powerOn()
	east.awaitStatus("up is ready")
	token := testkit.Must(east.ns.Command(w.program, "cluster", "invite", "--dir", east.dir, "--role", "node", "--uses", "2").Output())
	for _, m := range s.machines[1:] {
		m.powerOn("--join", testkit.TempFile(t, "token", string(token), 0o600))
	}
	s.awaitWhole()

	address := testkit.Must(i2p.ReadKeyFile(filepath.Join(east.dir, onelease.KeysFile))).Destination.Base32()
	s.visitors = []visitor{behindProxy(port, address), {"Java I2P", java.OpenVisitor(t, javai2p.VisitorOptions{}).HTTPClient(), address}}
	return s
}

func (s *notesSite) awaitWhole() {
	for _, m := range s.machines {
		m.awaitStatus("up is ready", "1 more failure", "3 of 3 are connected with a working router")
	}
}

func (s *notesSite) get(v visitor, query string, timeout time.Duration) (string, error) {
	ctx, cancel := context.WithTimeout(s.t.Context(), timeout)
	defer cancel()
	page, err := v.request(ctx, http.MethodGet, query, nil, nil)
	return string(page), err
}

// expectNotes lets each visitor save a note, and checks that the named machine answers with all of them.
func (s *notesSite) expectNotes(after, machine string) {
	s.t.Helper()
	began := time.Now()
	for _, v := range s.visitors {
		note := fmt.Sprint("note", len(s.saved))
		s.saved = append(s.saved, note)
		var page string
		testkit.Within(s.t, 5*time.Minute, v.name+" saves a note after "+after, func() bool {
			time.Sleep(200 * time.Millisecond) // proxies report errors immediately
			var err error
			page, err = s.get(v, "?save="+note, pageTimeout)
			return err == nil
		})
		if want := machine + " " + strings.Join(s.saved, " "); page != want {
			s.t.Fatalf("page after %s = %q, want %q", after, page, want)
		}
		s.t.Logf("%s saved a note %v after %s", v.name, time.Since(began).Round(time.Second/10), after)
	}
}

// TestLiveCopyKeepsItsNotes runs an application on SQLite with default settings. Nothing copies its data, so
// any move before the last step loses notes.
func TestLiveCopyKeepsItsNotes(t *testing.T) {
	i2pd.Require(t)
	t.Parallel()
	s := startNotesSite(t)
	east, west, browser := s.machines[0], s.machines[1], s.visitors[0]
	s.expectNotes("the start", "east")

	if _, err := s.get(browser, "?sleep=20", 2*time.Minute); err != nil {
		t.Errorf("slow page: %v", err)
	}
	s.expectNotes("a slow page", "east")

	maintenance := filepath.Join(east.data, "maintenance")
	testkit.WriteFile(t, maintenance, "", 0o644)
	if _, err := s.get(browser, "", pageTimeout); err == nil {
		t.Error("a page was served during the maintenance")
	}
	time.Sleep(15 * time.Second)
	testkit.Check(t, os.Remove(maintenance))
	s.expectNotes("a maintenance", "east")

	for _, m := range s.machines {
		testkit.Check(t, m.edge.Stop())
	}
	time.Sleep(20 * time.Second)
	for _, m := range s.machines {
		testkit.Check(t, m.edge.Continue())
	}
	s.expectNotes("an outage of all edges", "east")

	for _, m := range s.machines {
		s.awaitWhole()
		m.up.Terminate(time.Minute)
		m.startUp()
		s.expectNotes("the restart of "+m.name, "east")
	}
	s.awaitWhole()

	// The operator's own backup is what gets the notes to the successor.
	database := testkit.Must(os.ReadFile(filepath.Join(east.data, "notes.db")))
	for _, m := range s.machines[1:] {
		testkit.WriteFile(t, filepath.Join(m.data, "notes.db"), string(database), 0o644)
	}
	east.powerOff()
	took := testkit.Within(t, 30*time.Second, "the next machine is chosen", func() bool {
		time.Sleep(200 * time.Millisecond)
		return west.ask("/chosen") != ""
	})
	t.Logf("the dead machine was replaced after %v", took.Round(time.Second/10))
	s.expectNotes("that move", "west")
	west.awaitStatus("last moved from east to west", "east was dead or cut off")
}
