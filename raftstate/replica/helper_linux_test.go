package replica

import (
	"context"
	"crypto/rand"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/internal/memconn"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/treetest"
)

// A group has machines with real files, on a network in memory.
type group struct {
	testing.TB
	network  *network
	machines []*machine
}

type machine struct {
	*group
	name      string
	dir, data string
	floor     uint64
	isFull    atomic.Bool
	freezes   atomic.Int64

	member *Member // nil while it is down
	holder *Holder
}

// inGroup runs a test in virtual time. The first of the machines has founded the group, and is its holder.
func inGroup(t *testing.T, size int, test func(t *testing.T, g *group, a, b, c *machine)) {
	synctest.Test(t, func(t *testing.T) {
		g := newGroup(t)
		defer g.stop()
		g.form(size)
		test(t, g, g.machines[0], g.machines[1], g.machines[2])
	})
}

func newGroup(t testing.TB) *group {
	g := &group{TB: t, network: &network{listeners: map[string]*memconn.Listener{}, isCut: map[string]bool{}}}
	for _, name := range []string{"a", "b", "c", "d"} {
		g.machines = append(g.machines, &machine{group: g, name: name, dir: filepath.Join(t.TempDir(), "member"), data: treetest.Dir(t)})
	}
	return g
}

func (g *group) form(size int) {
	a := g.machines[0]
	a.write("founded", "yes")
	testkit.Check(g, Found(g.Context(), a.config(), a.data, "v1"))
	a.start()
	a.hold()

	for _, m := range g.machines[1:size] {
		m.join()
	}
	a.settle(g.machines[:size]...)
}

func (g *group) stop() {
	for _, m := range g.machines {
		m.kill()
	}
	time.Sleep(time.Hour) // for requests that sleep in the network
}

// until waits in virtual time.
func (g *group) until(what string, ok func() bool) {
	g.Helper()
	for deadline := time.Now().Add(20 * time.Minute); !ok(); time.Sleep(250 * time.Millisecond) {
		if time.Now().After(deadline) {
			g.Fatalf("timed out waiting until %s", what)
		}
	}
}

// takeOver waits until one of some machines leads, and makes it the holder.
func (g *group) takeOver(candidates ...*machine) (leader *machine) {
	g.Helper()
	g.until("a machine leads", func() bool {
		leader = leaderAmong(candidates)
		return leader != nil
	})
	leader.hold()
	return leader
}

func leaderAmong(candidates []*machine) *machine {
	for _, m := range candidates {
		if m.member != nil && m.member.Status().Leader == m.name {
			return m
		}
	}
	return nil
}

func (g *group) wantNoLeader(candidates ...*machine) {
	g.Helper()
	for range 60 {
		time.Sleep(time.Second)
		if m := leaderAmong(candidates); m != nil {
			g.Fatalf("machine %s leads, want no leader", m.name)
		}
	}
}

func (m *machine) config() Config {
	return Config{
		Dir:     m.dir,
		Group:   "group",
		Machine: m.name,
		Floor:   m.floor,
		Logger:  slog.New(slog.DiscardHandler),
		free: func(string) (int64, bool) {
			return reserve - 1, m.isFull.Load()
		},
	}
}

func (m *machine) open() (err error) {
	c := m.config()
	c.Listener = m.network.listen(m.name)
	c.Dial = func(ctx context.Context, to string) (net.Conn, error) { return m.network.dial(ctx, m.name, to) }
	m.member, err = Open(c)
	return err
}

func (m *machine) start() {
	m.Helper()
	testkit.Check(m, m.open())
}

func (m *machine) join() {
	m.Helper()
	testkit.Check(m, os.RemoveAll(m.dir))
	testkit.Check(m, Join(m.config()))
	m.start()
}

func (m *machine) kill() {
	if m.member != nil {
		testkit.Check(m, m.member.Close())
	}
	m.member = nil
	m.holder = nil
}

func (m *machine) freeze(context.Context) (func(), error) {
	m.freezes.Add(1)
	return func() {}, nil
}

func (m *machine) tryHold() (err error) {
	ctx, cancel := context.WithTimeout(m.Context(), 5*time.Minute)
	defer cancel()
	h, err := m.member.Lead(ctx)
	if err != nil {
		return err
	}

	m.holder = h
	defer h.Resume("v1")
	return h.Checkout(m.data, m.freeze)
}

func (m *machine) hold() {
	m.Helper()
	testkit.Check(m, m.tryHold())
}

func namesOf(machines []*machine) (names []string) {
	for _, m := range machines {
		names = append(names, m.name)
	}
	return names
}

// settle waits until the group consists of some machines, and all of them have its data.
func (m *machine) settle(members ...*machine) {
	m.Helper()
	m.until("the members are settled", func() bool {
		isSettled, err := m.member.SetMembers(m.Context(), namesOf(members))
		testkit.Check(m, err)
		return isSettled
	})
	m.awaitCopies(members...)
}

func (m *machine) awaitCopies(members ...*machine) {
	m.Helper()
	for _, other := range members {
		m.until(other.name+" has caught up", func() bool { return other.member.Status().Committed == m.member.Status().Committed })
	}
}

func (m *machine) write(name, content string) {
	m.Helper()
	testkit.Check(m, os.WriteFile(filepath.Join(m.data, name), []byte(content), 0o600))
}

func (m *machine) sync() error {
	_, err := m.holder.Sync(m.Context())
	return err
}

func (m *machine) confirm(name, content string) {
	m.Helper()
	m.write(name, content)
	testkit.Check(m, m.sync())
}

// want checks a file's content. An empty one stands for a missing file.
func (m *machine) want(name, want string) {
	m.Helper()
	got, _ := os.ReadFile(filepath.Join(m.data, name)) // a missing file has no content
	if string(got) != want {
		m.Fatalf("%s on machine %s = %.20q, want %.20q", name, m.name, got, want)
	}
}

// wantCopyOf checks that the member's last cut equals a holder's directory.
func (m *machine) wantCopyOf(holder *machine) {
	m.Helper()
	holder.awaitCopies(m)
	dir := treetest.Dir(m)
	testkit.Check(m, m.member.Export(m.Context(), dir))
	treetest.WantEqual(m, dir, holder.data, time.Nanosecond)
}

func (m *machine) voters() (names []string) {
	for _, s := range m.member.Status().Members {
		if s.IsVoter {
			names = append(names, s.Machine)
		}
	}
	return names
}

// saveImage stops a machine briefly, and returns a function that puts its files back while it is down.
func (m *machine) saveImage() (restore func()) {
	m.kill()
	image := m.TempDir()
	testkit.Check(m, os.CopyFS(image, os.DirFS(m.dir)))
	m.start()

	return func() {
		testkit.Check(m, os.RemoveAll(m.dir))
		testkit.Check(m, os.CopyFS(m.dir, os.DirFS(image)))
	}
}

func randomText(size int) string {
	content := make([]byte, size)
	rand.Read(content)
	return string(content)
}
