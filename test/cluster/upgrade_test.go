package cluster_test

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strings"
	"testing"
	"time"

	"go.etcd.io/bbolt"

	"github.com/onelease/onelease/cluster/clusterpb"
	"github.com/onelease/onelease/raftstate/ledger"
	"github.com/onelease/onelease/test/switches"
)

const (
	oldFormat = uint32(ledger.Version)
	newFormat = oldFormat + 1
)

// TestRollingUpgrade restarts the balancers one by one, under traffic, with a program that writes a
// newer format. Meanwhile LeaseSets are signed, pools reported, routers drained and invitations
// created. Each balancer becomes the leader as soon as it is upgraded. The test checks that the
// newer format is written only after the last old balancer, which would exit on reading it, has
// been upgraded. After that, an old program must refuse to start and report why.
func TestRollingUpgrade(t *testing.T) {
	switches.SkipUnlessLong(t)
	newer := newerProgram(t) // before t.Parallel, because the compiler uses all cores
	t.Parallel()
	w := newWorld(t, newLoopback(t, balancers), 3)
	w.startTraffic()
	ops := w.startOperators()
	w.until(consensusTimeout, "the node list is replicated", func() bool {
		reply, _ := w.listMembers()
		return reply.GetFormat() >= ledger.NodesVersion
	})
	began := time.Now()
	w.checkFormats(0)
	for i, p := range w.balancers {
		drained := w.frontendNames()[i]
		w.settle()
		ops.drain(drained, true)
		ops.setPolicy()
		w.upgrade(p, newer)
		if a := ops.read(); !slices.Equal(a.Drained, []string{drained}) {
			t.Errorf("drained frontends = %v, want only %s", a.Drained, drained)
		}
		w.checkFormats(i + 1)
		w.commitNewer(p, i+1 == balancers)
		ops.drain(drained, false)
	}
	rolled := time.Since(began)
	w.tryDowngrade(w.balancers[0])
	ops.close()
	ops.check()
	sum := w.traffic.finishLossless()
	w.verifyHistory()
	acknowledged, tried := ops.count()
	t.Logf("SUMMARY %d balancers upgraded in %v, format %d to %d: %d requests, %d lost, %d streams broken, longest echo %v; %d of %d invitations acknowledged, none lost",
		balancers, rolled.Round(time.Second), oldFormat, newFormat,
		sum.Sent, sum.Lost, sum.Broken, sum.Gap.Round(time.Millisecond), acknowledged, tried)
}

// nextFormat replaces the ledger's format.go to build a program with a newer state format. An
// additional invitation role stands in for whatever that format will add.
const nextFormat = `package ledger

const Version, BaseVersion = %d, Version

func init() { inviteRoles["witness"] = Version }
`

// newerProgram builds this test binary with the newer format and returns its path.
func newerProgram(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	path := filepath.Join(dir, "newer")
	args := []string{"test", "-c", "-vet=off", "-overlay", writeOverlay(t, dir), "-ldflags=-s -w", "-o", path}
	info, _ := debug.ReadBuildInfo() // test binaries have it
	for _, s := range info.Settings {
		if s.Key == "-race" { // match this binary, so that dependencies come from the build cache
			args = append(args, "-race="+s.Value)
		}
	}
	if out, err := exec.Command("go", append(args, ".")...).CombinedOutput(); err != nil {
		t.Fatalf("go %s: %v\n%s", strings.Join(args, " "), err, out)
	}
	return path
}

// writeOverlay writes the go command's -overlay file that puts nextFormat in place, and returns its
// path.
func writeOverlay(t *testing.T, dir string) string {
	t.Helper()
	replaced, err := filepath.Abs("../../raftstate/ledger/format.go")
	if err != nil {
		t.Fatal(err)
	}
	source, path := filepath.Join(dir, "format.go"), filepath.Join(dir, "overlay.json")
	list, err := json.Marshal(map[string]any{"Replace": map[string]string{replaced: source}})
	if err != nil {
		t.Fatal(err)
	}
	for name, content := range map[string][]byte{source: fmt.Appendf(nil, nextFormat, newFormat), path: list} {
		if err := os.WriteFile(name, content, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return path
}

// upgrade restarts a balancer with another program and makes it the leader.
func (w *world) upgrade(p *process, program string) {
	w.t.Helper()
	w.settle()
	p.stop()
	w.leader()
	p.program = program
	p.start()
	w.settle()
	w.until(consensusTimeout, p.name+" is the leader", func() bool {
		if w.currentLeader() == p {
			return true
		}
		_ = w.handOver(p) // may fail if it is too early
		return false
	})
	w.settle()
}

// checkFormats checks the formats that are reported to operators and written to the log, given the
// number of upgraded balancers.
func (w *world) checkFormats(upgraded int) {
	w.t.Helper()
	written := oldFormat // the newer program writes the newest format that all can read
	switch upgraded {
	case 0:
		written = ledger.NodesVersion
	case balancers:
		written = newFormat
	}
	reply, err := w.listMembers()
	if err != nil || reply.GetFormat() != written {
		w.t.Errorf("%d upgraded: reported write format = %d, want %d (err %v)", upgraded, reply.GetFormat(), written, err)
	}
	for i, p := range w.balancers {
		reads := oldFormat
		if i < upgraded {
			reads = newFormat
		}
		if reported := formatOf(reply, p.name); reported != reads {
			w.t.Errorf("%d upgraded: reported read format of %s = %d, want %d", upgraded, p.name, reported, reads)
		}
		if a, err := p.queryState(false, queryTimeout); err != nil || a.Written > written {
			w.t.Errorf("%d upgraded: %s has applied format %d, want at most %d (err %v)", upgraded, p.name, a.Written, written, err)
		}
	}
}

// formatOf returns the newest format that balancer id can read.
func formatOf(reply *clusterpb.MembersReply, id string) uint32 {
	for _, m := range reply.GetMembers() {
		if m.GetId() == id {
			return m.GetVersion()
		}
	}
	return 0
}

// commitNewer asks an upgraded leader to commit a command that exists only in the newer format.
// Until all balancers are upgraded, the leader must refuse and name the balancer to upgrade. After
// that, all balancers must apply the command.
func (w *world) commitNewer(leader *process, all bool) {
	w.t.Helper()
	witness, refused := "of-"+leader.name, false
	w.until(consensusTimeout, leader.name+" commits or refuses a command of the newer format", func() bool {
		_, err := leader.send(query{Witness: witness}, 10*time.Second)
		if refused = err != nil && strings.Contains(err.Error(), "upgrade that node"); refused || err == nil {
			return true
		}
		_ = w.handOver(leader) // on a busy machine another balancer may have been elected
		return false
	})
	if refused == all {
		w.t.Fatalf("command of the newer format refused = %v, want %v (all upgraded = %v)", refused, !all, all)
	}
	if !all {
		return
	}
	w.until(consensusTimeout, "all balancers have applied the command of the newer format", func() bool {
		return !slices.ContainsFunc(w.balancers, func(p *process) bool {
			a, err := p.queryState(false, queryTimeout)
			return err != nil || a.Written != newFormat || !slices.Contains(a.Invites, witness)
		})
	})
}

// tryDowngrade checks that the old program refuses the newer state, and then restarts the balancer
// with the newer program.
func (w *world) tryDowngrade(p *process) {
	w.t.Helper()
	newer := p.program
	p.stop()
	p.program = ""
	before := p.raftDBDigest()
	p.start()
	w.until(time.Minute, "a balancer that cannot read the state exits", func() bool { return !p.running() })
	lastLine := p.lastLine()
	w.t.Logf("the old program: %s", lastLine)
	if !strings.Contains(lastLine, fmt.Sprintf("version %d, but", newFormat)) || !strings.Contains(lastLine, "upgrade this program") {
		w.t.Errorf("last log line = %q, want it to name the state's version and suggest an upgrade", lastLine)
	}
	p.kill()
	if p.raftDBDigest() != before {
		w.t.Error("the old program modified a database that it cannot read")
	}
	p.program = newer
	p.start()
	w.settle()
}

// raftDBDigest returns a digest of the raft database. The process must not be running.
func (p *process) raftDBDigest() (digest [sha256.Size]byte) {
	p.t.Helper()
	all := sha256.New()
	db, err := bbolt.Open(filepath.Join(p.cfg.Dir, "raft", "raft.db"), 0o600, &bbolt.Options{ReadOnly: true})
	if err != nil {
		p.t.Fatal(err)
	}
	defer db.Close()
	err = db.View(func(tx *bbolt.Tx) error {
		return tx.ForEach(func(name []byte, bucket *bbolt.Bucket) error {
			return bucket.ForEach(func(key, value []byte) error {
				_, err := fmt.Fprintf(all, "%q %q %q\n", name, key, value)
				return err
			})
		})
	})
	if err != nil {
		p.t.Fatal(err)
	}
	return [sha256.Size]byte(all.Sum(nil))
}
