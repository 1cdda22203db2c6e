package node_test

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/balancer"
	"github.com/onelease/onelease/balancer/cluster"
	"github.com/onelease/onelease/balancer/controlpb"
	"github.com/onelease/onelease/frontend"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/datagram"
	"github.com/onelease/onelease/i2p/i2cp"
	"github.com/onelease/onelease/i2p/simnet"
	"github.com/onelease/onelease/i2p/streaming"
	"github.com/onelease/onelease/internal/testkit/logtest"
)

// TestExistingKeys moves a Destination that i2pd made from one node to
// another, which reads it from a file of the other format.
func TestExistingKeys(t *testing.T) {
	for _, test := range []struct {
		name, b32   string
		golden      string // as i2pd wrote it
		secondAs    i2p.KeyFormat
		sameMachine bool // the second node has the state of the first
	}{
		{"from .dat to PRIV", tunnelB32(t, "tunnel-sig7.dat"), "../../i2p/testdata/tunnel-sig7.dat", i2p.KeyBase64, true},
		{"from PRIV to .dat", privB32(t), privFile(t), i2p.KeyBinary, false},
	} {
		t.Run(test.name, func(t *testing.T) {
			inWorld(t, simnet.Config{Seed: 1}, simnet.I2PD245, func(w *world) {
				w.keys = readKeys(t, test.golden)
				first := w.config()
				stop := w.start(first)
				defer stop()
				w.addRemotes(1)
				w.checkServes(test.b32)
				stop()

				second := w.config()
				second.Keys = readKeys(t, rewritten(t, w.keys, test.secondAs))
				if test.sameMachine {
					second.Dir = first.Dir
				}
				defer w.start(second)()
				w.checkServes(test.b32)
			})
		})
	}
}

// checkServes waits until the netDB has the Destination under its golden name,
// and its remote is answered.
func (w *world) checkServes(b32 string) {
	w.t.Helper()
	hash, err := i2p.ParseBase32(b32)
	if err != nil {
		w.t.Fatal(err)
	}
	w.untilPublished(memberA, memberB)
	if raw, ok := w.network.Lookup(hash); !ok || w.leaseSet().Destination.Base32() != b32 {
		w.t.Fatalf("the netDB has %x under %s, found %v", raw, b32, ok)
	}
	finish := w.startRequests(200 * time.Millisecond)
	took := w.untilAnswered(2 * time.Minute)
	finish()
	finish = w.startRequests(200 * time.Millisecond)
	time.Sleep(10 * time.Second)
	q := finish()
	w.t.Logf("answered after %v, from then on %+v", took, q)
	if q.Lost > 0 {
		w.t.Errorf("%d of %d requests lost", q.Lost, q.Sent)
	}
}

// untilAnswered waits until every remote was answered since now.
func (w *world) untilAnswered(limit time.Duration) time.Duration {
	w.t.Helper()
	began := time.Now()
	return w.until(limit, "all remotes are answered", func() bool {
		_, ok := w.tally.Recovery(began)
		return ok
	})
}

func readKeys(t *testing.T, path string) *i2p.Keys {
	t.Helper()
	keys, err := i2p.ReadKeyFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return keys
}

// rewritten is a file with keys in that format.
func rewritten(t *testing.T, keys *i2p.Keys, format i2p.KeyFormat) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "keys")
	if err := i2p.WriteKeyFile(path, keys, format); err != nil {
		t.Fatal(err)
	}
	return path
}

// tunnelB32 is the address that i2pd logged for one of its key files.
func tunnelB32(t *testing.T, file string) string {
	return row(t, "../../i2p/testdata/tunnels.tsv", file)[5]
}

// privB32 and privFile are what i2pd answered to DEST GENERATE for an Ed25519
// Destination with an X25519 key.
func privB32(t *testing.T) string { return row(t, "../../i2p/testdata/dest-generate.tsv", "7", "4")[2] }

func privFile(t *testing.T) string {
	path := filepath.Join(t.TempDir(), "priv")
	if err := os.WriteFile(path, []byte(row(t, "../../i2p/testdata/dest-generate.tsv", "7", "4")[4]), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// row is the first line of a table that begins with those fields.
func row(t *testing.T, path string, fields ...string) []string {
	t.Helper()
	f, err := os.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	for lines := bufio.NewScanner(f); lines.Scan(); {
		if strings.HasPrefix(lines.Text(), strings.Join(fields, "\t")+"\t") {
			return strings.Split(lines.Text(), "\t")
		}
	}
	t.Fatalf("%s has no line of %v", path, fields)
	return nil
}

// runOnce runs a service that notes its Destination and ends at once.
func (w *world) runOnce(cfg onelease.Config) (dest i2p.Destination, err error) {
	cfg.Service = backend.ServiceFunc(func(_ context.Context, node backend.Node) error {
		dest = node.Destination()
		return nil
	})
	return dest, onelease.Run(w.ctx, cfg)
}

// embeddedRouters has the world's routers be as those of test/embedded.
func embeddedRouters(cfg onelease.Config) onelease.Config {
	for i := range cfg.Routers {
		cfg.Routers[i].Embedded = true
	}
	cfg.Dir, cfg.Keys = "", nil
	return cfg
}

func TestKeysAreKept(t *testing.T) {
	inWorld(t, simnet.Config{Seed: 1}, simnet.I2PD258, func(w *world) {
		cfg := w.config()
		cfg.Keys = nil
		first, err := w.runOnce(cfg)
		if err != nil {
			t.Fatal(err)
		}
		path := filepath.Join(cfg.Dir, "destination.dat")
		if info, err := os.Stat(path); err != nil || info.Mode().Perm() != 0o600 {
			t.Errorf("key file: %v, %v", info.Mode(), err)
		}
		if !strings.Contains(w.log.String(), first.Base32()) {
			t.Errorf("the log does not say %s", first.Base32())
		}
		if again, err := w.runOnce(cfg); err != nil || again != first {
			t.Errorf("at the next start it is %s, %v; want %s", again.Base32(), err, first.Base32())
		}
		if err := os.Remove(path); err != nil {
			t.Fatal(err)
		}
		if _, err := w.runOnce(cfg); !errors.Is(err, onelease.ErrConfig) || !strings.Contains(err.Error(), "destination.dat") {
			t.Errorf("without its keys: %v", err)
		}
		if _, err := os.Stat(path); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("other keys were made: %v", err)
		}
	})
}

func TestTemporary(t *testing.T) {
	tmp := t.TempDir()
	t.Setenv("TMPDIR", tmp)
	inWorld(t, simnet.Config{Seed: 1}, simnet.I2PD258, func(w *world) {
		first, err := w.runOnce(embeddedRouters(w.config()))
		second, err2 := w.runOnce(embeddedRouters(w.config()))
		if err != nil || err2 != nil || first == second || first.IsZero() {
			t.Errorf("two Destinations %s, %s; %v, %v", first.Base32(), second.Base32(), err, err2)
		}
	})
	if left, err := os.ReadDir(tmp); err != nil || len(left) > 0 {
		t.Errorf("left behind: %v, %v", left, err)
	}
}

// TestRunEnds has Run end with ctx, and give the service time for its last words;
// with the service's error; and without a service that does not end.
func TestRunEnds(t *testing.T) {
	broken := errors.New("no disk space")
	for _, test := range []struct {
		name  string
		serve func(ctx context.Context, over <-chan struct{}) error // over: Run has returned
		want  error
		after time.Duration
	}{
		{"at once", func(ctx context.Context, _ <-chan struct{}) error { <-ctx.Done(); return ctx.Err() }, nil, time.Minute},
		{"last words", func(ctx context.Context, _ <-chan struct{}) error {
			<-ctx.Done()
			time.Sleep(20 * time.Second)
			return nil
		}, nil, 80 * time.Second},
		{"done", func(context.Context, <-chan struct{}) error { return nil }, nil, 0},
		{"broken", func(context.Context, <-chan struct{}) error { return broken }, broken, 0},
		{"deaf", func(_ context.Context, over <-chan struct{}) error { <-over; return nil }, onelease.ErrPatience, 105 * time.Second},
	} {
		t.Run(test.name, func(t *testing.T) {
			inWorld(t, simnet.Config{Seed: 1}, simnet.I2PD258, func(w *world) {
				over := make(chan struct{})
				defer close(over)
				cfg := embeddedRouters(w.config())
				cfg.Service = backend.ServiceFunc(func(ctx context.Context, _ backend.Node) error { return test.serve(ctx, over) })
				ctx, cancel := context.WithTimeout(w.ctx, time.Minute)
				defer cancel()
				began := time.Now()
				err := onelease.Run(ctx, cfg)
				if !errors.Is(err, test.want) || err != nil && test.want == nil {
					t.Errorf("error %v, want %v", err, test.want)
				}
				if took := time.Since(began); took < test.after || took > test.after+20*time.Second {
					t.Errorf("it took %v, want about %v", took, test.after)
				}
			})
		})
	}
}

// TestPatienceIsTold: a service knows how long it may take.
func TestPatienceIsTold(t *testing.T) {
	for patience, want := range map[time.Duration]time.Duration{0: 30 * time.Second, 5 * time.Minute: 285 * time.Second} {
		inWorld(t, simnet.Config{Seed: 1}, simnet.I2PD258, func(w *world) {
			cfg := embeddedRouters(w.config())
			cfg.Patience = patience
			var told time.Duration
			cfg.Service = backend.ServiceFunc(func(ctx context.Context, _ backend.Node) error {
				<-ctx.Done()
				told = backend.TimeToEnd(ctx)
				return nil
			})
			ctx, cancel := context.WithTimeout(w.ctx, time.Minute)
			defer cancel()
			if err := onelease.Run(ctx, cfg); err != nil || told != want {
				t.Errorf("with a Patience of %v it is told %v, %v; want %v", patience, told, err, want)
			}
		})
	}
}

// inCluster has balancers elsewhere.
func inCluster(c *onelease.Config, dir string) {
	c.Keys, c.Dir, c.Cluster = nil, "", &onelease.Cluster{Dir: dir}
}

// TestConfigErrors has one mistake in each Config: Start must say which field
// it is, and leave nothing running.
func TestConfigErrors(t *testing.T) {
	unsigned := *readKeys(t, "../../i2p/testdata/tunnel-sig1.dat")
	unsigned.Signing = nil
	file := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for _, test := range []struct {
		name    string
		mistake func(*onelease.Config)
		want    []string // in the message
	}{
		{"balancers and no keys", func(c *onelease.Config) { c.Keys, c.Balancers = nil, new(cluster.Local) }, []string{"Balancers", "Keys"}},
		{"no directory for keys", func(c *onelease.Config) { c.Keys, c.Dir = nil, "" }, []string{"Dir", "keys"}},
		{"no directory, one real router", func(c *onelease.Config) { c.Dir, c.Routers[0].Embedded = "", true }, []string{"Dir"}},
		{"keys that cannot sign", func(c *onelease.Config) { c.Keys = &unsigned }, []string{"keys", "P256"}},
		{"no directory", func(c *onelease.Config) { c.Dir = "" }, []string{"Dir"}},
		{"a file as directory", func(c *onelease.Config) { c.Dir = file }, []string{file, "directory"}},
		{"no routers", func(c *onelease.Config) { c.Routers = nil }, []string{"Router", "Member"}},
		{"no member", func(c *onelease.Config) { c.Routers = c.Routers[2:] }, []string{"Member"}},
		{"no publisher", func(c *onelease.Config) { c.Routers = c.Routers[:2] }, []string{"Publisher"}},
		{"no role", func(c *onelease.Config) { c.Routers[0].Member = false }, []string{memberA, "Member", "Publisher"}},
		{"a refuge that serves", func(c *onelease.Config) { c.Routers[1].Refuge = true }, []string{"Refuge", "Member"}},
		{"a refuge and new keys", func(c *onelease.Config) {
			c.Routers[1].Member, c.Routers[1].Refuge, c.Policy.Rotation = false, true, "at-once"
		}, []string{"Refuge", "Rotation"}},
		{"refuges only", func(c *onelease.Config) {
			c.Routers[0].Member, c.Routers[1].Member, c.Routers[0].Refuge, c.Routers[1].Refuge = false, false, true, true
		}, []string{"Member"}},
		{"a name twice", func(c *onelease.Config) { c.Routers[1].Name = memberA }, []string{"Routers", `"a"`}},
		{"a bad name", func(c *onelease.Config) { c.Routers[1].Name = "No Name" }, []string{"Name", `"No Name"`, "a-z"}},
		{"no name", func(c *onelease.Config) { c.Routers[1].Name = "" }, []string{"Name"}},
		{"a bad quirk", func(c *onelease.Config) { c.Routers[2].DontPublish = "upside-down" }, []string{publish, "DontPublish", "inverted"}},
		{"too many tunnels", func(c *onelease.Config) { c.Policy.Tunnels = 17 }, []string{"Tunnels", "17", "16"}},
		{"too frequent", func(c *onelease.Config) { c.Policy.PublishGap = time.Second }, []string{"PublishGap", "20 s"}},
		{"balancers and a directory", func(c *onelease.Config) { c.Balancers = new(cluster.Local) }, []string{"Balancers", "Dir"}},
		{"frontends elsewhere and no cluster", func(c *onelease.Config) { c.Frontends = []string{"127.0.0.1:1"} }, []string{"Frontends", "Cluster"}},
		{"a cluster and keys", func(c *onelease.Config) { c.Cluster = &onelease.Cluster{Dir: "d"} }, []string{"Cluster", "Keys"}},
		{"a cluster without a directory", func(c *onelease.Config) { inCluster(c, "") }, []string{"Cluster.Dir", "onelease cluster join"}},
		{"a router of a cluster without one", func(c *onelease.Config) { inCluster(c, "d") }, []string{"Router", "Dir", "onelease cluster join"}},
		{"routers here and frontends elsewhere", func(c *onelease.Config) {
			inCluster(c, "d")
			c.Frontends = []string{"127.0.0.1:1"}
		}, []string{"Frontends", "Routers"}},
		{"no directory of a node", func(c *onelease.Config) {
			inCluster(c, filepath.Dir(file))
			c.Routers, c.Frontends = nil, []string{"127.0.0.1:1"}
		}, []string{filepath.Dir(file), "onelease cluster join"}},
		{"a bad rotation", func(c *onelease.Config) { c.Policy.Rotation = "sometimes" }, []string{"Rotation", "sometimes", "never"}},
	} {
		t.Run(test.name, func(t *testing.T) {
			inWorld(t, simnet.Config{}, simnet.I2PD245, func(w *world) {
				cfg := w.config()
				test.mistake(&cfg)
				node, err := onelease.Start(cfg)
				if err == nil {
					node.Close()
					t.Fatal("it was taken")
				}
				for _, word := range test.want {
					if !strings.Contains(err.Error(), word) {
						t.Errorf("%q does not say %q", err, word)
					}
				}
			})
		})
	}
}

// Run has nothing to run without a Service, which Start does not need.
func TestRunNeedsService(t *testing.T) {
	err := onelease.Run(t.Context(), onelease.Config{Dir: t.TempDir(), OwnRouter: true})
	if !errors.Is(err, onelease.ErrConfig) || !strings.Contains(err.Error(), "Service") {
		t.Errorf("Run without a Service: %v", err)
	}
}

// TestSecondNode has two nodes on one directory: the second must say so.
func TestSecondNode(t *testing.T) {
	inWorld(t, simnet.Config{}, simnet.I2PD245, func(w *world) {
		cfg := w.config()
		defer w.start(cfg)()
		if _, err := onelease.Start(cfg); err == nil || !strings.Contains(err.Error(), cfg.Dir) ||
			!strings.Contains(err.Error(), "in use") {
			t.Errorf("second node on one directory: %v", err)
		}
	})
}

// TestServiceFails has the service end with an error, which Close returns.
func TestServiceFails(t *testing.T) {
	inWorld(t, simnet.Config{Seed: 1}, simnet.I2PD245, func(w *world) {
		broken := errors.New("no disk space")
		cfg := w.config()
		cfg.Service = backend.ServiceFunc(func(context.Context, backend.Node) error { return broken })
		node, err := onelease.Start(cfg)
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		if err := node.Close(); !errors.Is(err, broken) {
			t.Errorf("Close: %v", err)
		}
	})
}

// ways notes when remotes' LeaseSets were not in the netDB, how many of their
// streams were stuck at most, and when they came to a member in vain: it was lost
// within resendDelay, or already when the remote took the session that it was given.
// A router that hangs, too, may give one when it goes on, by a hello of before,
// though nobody holds its I2CP session any more.
type ways struct {
	w       *world
	missing map[*simnet.Remote][]time.Time
	stuck   map[*simnet.Remote]int
	vain    map[*simnet.Remote][]time.Time // when they took the session
}

func newWays(w *world) *ways {
	return &ways{
		w: w, missing: map[*simnet.Remote][]time.Time{},
		stuck: map[*simnet.Remote]int{}, vain: map[*simnet.Remote][]time.Time{},
	}
}

func (s *ways) watch(during time.Duration) {
	for began := time.Now(); time.Since(began) < during; time.Sleep(time.Second) {
		for _, r := range s.w.remotes {
			if _, ok := s.w.network.Lookup(r.Destination().Hash()); !ok {
				s.missing[r] = append(s.missing[r], time.Now())
			}
			s.stuck[r] = max(s.stuck[r], r.StuckStreams(s.w.keys.Destination.Hash()))
			s.watchSession(r)
		}
	}
}

// watchSession notes a session that was begun in vain, once.
func (s *ways) watchSession(r *simnet.Remote) {
	dest := s.w.keys.Destination.Hash()
	age, ok := r.SessionAge(dest)
	if !ok || age > resendDelay || !r.SessionLost(dest) {
		return
	}
	began := time.Now().Add(-age)
	if n := len(s.vain[r]); n == 0 || !s.vain[r][n-1].Equal(began) {
		s.vain[r] = append(s.vain[r], began)
	}
}

// had reports whether a stream that broke could have gone on. As many of a
// remote as were stuck are taken for those that were.
func (s *ways) had(r *streamRun) bool {
	vain := r.stoodStill(s.vain[r.remote])
	if len(vain) >= 2 && r.diedBefore(vain[len(vain)-1].Add(simnet.TakeoverAge+resendDelay)) {
		return false
	}
	if len(r.stoodStill(s.missing[r.remote])) > 0 {
		return false
	}
	s.stuck[r.remote]--
	return s.stuck[r.remote] < 0
}

// stoodStill are those of the times that are between when the stream was last heard
// and when it failed. Data that came by a member that was lost before the ack is no
// help to a sender that waits for it: that fails patience after the last.
func (r *streamRun) stoodStill(times []time.Time) (within []time.Time) {
	const patience = 280 * time.Second
	last := r.last()
	if r.mu.Lock(); !r.failed.IsZero() && r.failed.Add(-patience).Before(last) {
		last = r.failed.Add(-patience)
	}
	r.mu.Unlock()
	for _, at := range times {
		if at.After(last) && !r.diedBefore(at) {
			within = append(within, at)
		}
	}
	return within
}

// diedBefore reports whether the stream had failed by then.
func (r *streamRun) diedBefore(at time.Time) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return !r.failed.IsZero() && r.failed.Before(at)
}

// TestLogNamesNoRemote runs all parts at debug level, raft's log among it, and has happen
// what is worth a line: streams and datagrams, remotes that cannot be reached, refused
// streams, packets that make no sense, a router and a leader killed. The address of a remote is
// in the log at debug level, and in no other line. (The other tests of this package want the
// latter too: see inWorld.)
func TestLogNamesNoRemote(t *testing.T) {
	inWorld(t, simnet.Config{Seed: 1}, simnet.I2PD245, func(w *world) {
		w.level = slog.LevelDebug
		runs := &streamRuns{w: w}
		s := w.startSite(runs)
		defer s.stop()
		s.untilListed()
		w.addStreamRemotes(4, w.profile, true)
		for i, remote := range w.remotes[:3] {
			runs.add(remote, i%2 == 1, visitorStagger*time.Duration(i), 600, 200*time.Millisecond)
		}
		time.Sleep(10 * time.Second)
		w.annoy(w.node.Host(), w.remotes[3])
		s.balancers.Leader().Kill()
		w.network.Router(memberA).Kill()
		time.Sleep(time.Minute)
		w.network.Router(memberB).Kill() // streams have no way left
		time.Sleep(10 * time.Second)
		named := 0
		for _, r := range w.remotes {
			named += len(w.log.Naming(false, logtest.Names(r.Destination())...))
		}
		if named == 0 {
			t.Error("nothing names a remote at debug level: this test would see nothing")
		}
		for _, want := range []string{"component=raft", "part=balancer", "part=frontend", "part=backend", "level=WARN"} {
			if !strings.Contains(w.log.String(), want) {
				t.Errorf("no line with %q in the log: this test would see nothing of it", want)
			}
		}
	})
}

// annoy has remote and h fail each other in as many ways as there are; at the end the remote is
// gone.
func (w *world) annoy(h *backend.Host, remote *simnet.Remote) {
	w.t.Helper()
	ctx, cancel := context.WithTimeout(w.ctx, time.Minute)
	defer cancel()
	hash, us := remote.Destination().Hash(), w.keys.Destination.Hash()
	if c, err := remote.Stack().Dial(ctx, streaming.NewRemote(w.keys.Destination), 0, 9); err == nil { // where nobody listens
		c.Close()
	}
	for _, protocol := range []uint8{i2cp.ProtocolStreaming, i2cp.ProtocolDatagram, 18, 99} {
		if err := remote.Send(us, 1, 2, protocol, []byte("makes no sense")); err != nil {
			w.t.Error(err)
		}
	}
	if c, err := h.DialContext(ctx, "i2p", hash.Base32()+":9"); err == nil {
		c.Close()
		w.t.Error("a stream to where nobody listens")
	}
	remote.Close()
	packets, err := h.ListenPacket(backend.Datagram2, 5)
	if err != nil {
		w.t.Fatal(err)
	}
	defer packets.Close()
	_, _ = packets.WriteTo([]byte("into the void"), &i2p.Addr{Hash: hash, Port: 7}) // it may be lost silently, as any
	if c, err := h.DialContext(ctx, "i2p", hash.Base32()+":80"); err == nil {
		c.Close()
		w.t.Error("a stream to one who is gone")
	}
}

// The leader has the netDB looked at: it knows that the Destination is there, and soon that
// it is not when no router publishes it any more.
func TestNetDBIsLookedAt(t *testing.T) {
	inWorld(t, simnet.Config{}, simnet.I2PD245, func(w *world) {
		defer w.start(w.config())()
		says := func(ok func(*controlpb.NetDB) bool) func() bool {
			return func() bool { s := w.node.Balancer().Status().GetNetDb(); return s != nil && ok(s) }
		}
		w.untilPublished(memberA, memberB)
		w.until(time.Minute, "it is found", says(func(n *controlpb.NetDB) bool {
			return n.GetFound() && n.GetError() == "" && (n.GetBy() == memberA || n.GetBy() == memberB)
		}))
		w.network.Router(publish).Kill()
		took := w.until(6*time.Minute, "it is missed", says(func(n *controlpb.NetDB) bool { return n.GetMisses() >= balancer.MissesUntilGone }))
		t.Logf("missed %.0f s after the publisher's end", took.Seconds())
		w.network.Router(publish).Restart()
		w.until(4*time.Minute, "it is found again", says((*controlpb.NetDB).GetFound))
	})
}

// Java I2P publishes once a minute what it has then. A lost member's leases are gone with the
// next one, whenever the loss was: nothing that is newer waits for the time that i2pd needs.
func TestLostMemberLeavesWhereJavaPublishes(t *testing.T) {
	var worst time.Duration
	for _, after := range []time.Duration{0, 30 * time.Second, 105 * time.Second} {
		inWorld(t, simnet.Config{Seed: 1}, simnet.I2PD258, func(w *world) {
			w.network.Router(publish).Upgrade(simnet.JavaI2P)
			defer w.start(w.config())()
			w.untilPublished(memberA, memberB)
			time.Sleep(2*time.Minute + after)
			lost := w.node.Frontend(memberB).Status().Pool
			w.network.Router(memberB).Kill()
			worst = max(worst, w.until(3*time.Minute, "they are gone", func() bool {
				ls := w.leaseSet()
				return ls != nil && !slices.ContainsFunc(lost, func(l i2p.Lease) bool { return lists(ls, l) })
			}))
		})
	}
	if t.Logf("they were gone after %v at most", worst); worst > 65*time.Second {
		t.Error("want a minute, and what it takes to publish")
	}
}

// TestDontPublishQuirk has routers of both kinds and each setting, which counts only for those
// whose version does not tell. With the wrong one the members publish, and the netDB has a
// LeaseSet of one of them.
func TestDontPublishQuirk(t *testing.T) {
	for _, test := range []struct {
		profile simnet.Profile
		quirk   frontend.Quirk
		works   bool
	}{
		{simnet.I2PD258, frontend.Auto, true},
		{simnet.I2PD258, frontend.Normal, true},
		{simnet.I2PD245, "", true}, // which is Normal
		{simnet.I2PD245, frontend.Inverted, true},
		{stranger(), frontend.Auto, true},
		{stranger(), frontend.Normal, false},
	} {
		t.Run(fmt.Sprintf("%s as %q", test.profile.Name, test.quirk), func(t *testing.T) {
			publishers := map[string]int{}
			dest := i2p.Hash{}
			cfg := simnet.Config{Seed: 1, Observe: func(e simnet.Event) {
				if e.Kind == simnet.EventPublished && e.Destination == dest {
					publishers[e.Router]++
				}
			}}
			inWorld(t, cfg, test.profile, func(w *world) {
				dest = w.keys.Destination.Hash()
				w.checkQuirk(test.quirk, test.works)
			})
			t.Logf("LeaseSets in the netDB, by who published them: %v", publishers)
			members := publishers[memberA] + publishers[memberB]
			if test.works != (members == 0 && publishers[publish] > 0) {
				t.Errorf("published by %v, works: want %v", publishers, test.works)
			}
		})
	}
}

// stranger is a router of neither make, which reads the option as i2pd 2.58 does.
func stranger() simnet.Profile {
	p := simnet.I2PD258
	p.Name, p.I2CP.Limits = "another make", i2cp.BandwidthLimits{}
	return p
}

// TestUpgradeUnderARunningNode has all routers of a node go from i2pd 2.59 to 2.60, one after the
// other, which reads the option the other way round.
func TestUpgradeUnderARunningNode(t *testing.T) {
	var byPublisher, byMembers atomic.Int64 // LeaseSets in the netDB, of the node's Destination
	var dest atomic.Value
	cfg := simnet.Config{Seed: 1, Observe: func(e simnet.Event) {
		switch {
		case e.Kind != simnet.EventPublished || e.Destination != dest.Load():
		case e.Router == publish:
			byPublisher.Add(1)
		default:
			byMembers.Add(1)
		}
	}}
	inWorld(t, cfg, simnet.I2PD259, func(w *world) {
		dest.Store(w.keys.Destination.Hash())
		node := w.config()
		for i := range node.Routers {
			node.Routers[i].DontPublish = frontend.Inverted // as an operator of 2.59 has set
		}
		defer w.start(node)()
		w.untilPublished(memberA, memberB)
		for _, name := range []string{memberA, publish, memberB} {
			w.network.Router(name).Upgrade(simnet.I2PD260)
			time.Sleep(2 * time.Minute)
		}
		before := byPublisher.Load()
		time.Sleep(3 * time.Minute)
		if a, b := w.lists(memberA), w.lists(memberB); a < 3 || b < 3 || byPublisher.Load() == before {
			w.t.Errorf("the netDB lists %d and %d tunnels of the members, published %d times since", a, b, byPublisher.Load()-before)
		}
	})
	if n := byMembers.Load(); n > 0 {
		t.Errorf("the members have published %d times", n)
	}
}

// checkQuirk runs a node for some minutes and checks what the netDB has.
func (w *world) checkQuirk(quirk frontend.Quirk, works bool) {
	w.t.Helper()
	node := w.config()
	for i := range node.Routers {
		node.Routers[i].DontPublish = quirk
	}
	defer w.start(node)()
	if works {
		w.untilPublished(memberA, memberB)
		w.checkFound()
	}
	for began := time.Now(); time.Since(began) < 3*time.Minute; time.Sleep(5 * time.Second) {
		a, b := w.lists(memberA), w.lists(memberB)
		if works && (a < 3 || b < 3) {
			w.t.Errorf("after %v the netDB lists %d and %d tunnels of the members", time.Since(began), a, b)
		}
		if !works && a > 0 && b > 0 {
			w.t.Errorf("after %v the netDB lists %d and %d tunnels, with the wrong setting", time.Since(began), a, b)
		}
	}
	if !works && w.leaseSet() == nil {
		w.t.Error("the netDB has nothing, want a member's own LeaseSet")
	}
}

// checkFound checks that the frontends know how their routers read the option.
func (w *world) checkFound() {
	w.t.Helper()
	want := frontend.Normal
	if w.profile.I2CP.DontPublishInverted {
		want = frontend.Inverted
	}
	for _, name := range []string{memberA, memberB, publish} {
		s := w.node.Frontend(name).Status()
		if s.Quirk != want || !s.QuirkProbed {
			w.t.Errorf("%s: quirk %q, found out %v; want %q", name, s.Quirk, s.QuirkProbed, want)
		}
	}
}

// TestJavaVisitor is the HTTP proxy of Java I2P: it publishes no LeaseSet, and the first packet of
// a stream has the request, with the receiver's hash as NACKs. It is answered, and nothing of it
// ends the process.
func TestJavaVisitor(t *testing.T) {
	for _, profile := range []simnet.Profile{simnet.I2PD245, simnet.I2PD260, simnet.JavaI2P} {
		t.Run(profile.Name, func(t *testing.T) {
			inWorld(t, simnet.Config{Seed: 1}, profile, func(w *world) {
				defer w.start(w.config())()
				w.untilPublished(memberA, memberB)
				const request = "GET / HTTP/1.1\r\n\r\n"
				var mu sync.Mutex
				var got []byte
				visitor := w.network.NewRemote(simnet.RemoteConfig{Profile: simnet.JavaI2P, OnMessage: func(m i2cp.Payload) {
					var p streaming.Packet
					if m.Protocol == i2cp.ProtocolStreaming && p.Parse(m.Data) == nil && p.SendID == 7 {
						mu.Lock()
						defer mu.Unlock()
						got = slices.Concat(got, p.Payload)
					}
				}})
				w.until(time.Minute, "the visitor has tunnels", visitor.Ready)
				hash := w.keys.Destination.Hash()
				syn := streaming.Packet{
					ReceiveID: 7, NACKs: hash[:], Flags: streaming.FlagSync | streaming.FlagFrom | streaming.FlagNoAck, Payload: []byte(request),
				}
				packet, err := syn.AppendSigned(nil, &datagram.Origin{Destination: visitor.Destination(), Signer: visitor.Keys()})
				if err == nil {
					err = visitor.Send(hash, 0, 80, i2cp.ProtocolStreaming, packet)
				}
				if err != nil {
					t.Fatal(err)
				}
				took := w.until(10*time.Second, "the request comes back from the echo", func() bool {
					mu.Lock()
					defer mu.Unlock()
					return string(got) == request
				})
				t.Logf("answered after %v", took)
			})
		})
	}
}
