package main

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/monitor/rolestatus"

	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

// TestSession runs an operator's session: it creates a cluster, adds balancers, kills the leader
// and repairs the cluster. Each balancer is a separate process.
func TestSession(t *testing.T) {
	switches.SkipUnlessLong(t)
	t.Parallel()
	s := newSite(t)
	s.add("b2")
	s.add("b3")
	text := s.cluster("members")
	if strings.Count(text, " yes ") != 3 || !strings.Contains(text, "follows") {
		t.Errorf("cluster members:\n%s\nwant three voters, including a follower", text)
	}

	if got := s.cluster("transfer", "b2"); !strings.Contains(got, "b2 is the leader") {
		t.Errorf("transfer output = %s, want b2 as the leader", got)
	}
	s.kill("b2")
	s.await("another balancer leads", func(m membersView) bool { return m.Leader == "b1" || m.Leader == "b3" })
	s.await("b2 is reported as unreachable", func(m membersView) bool {
		state := m.member("b2").State // depends on whether the new leader has led before
		return strings.HasPrefix(state, "silent for ") || strings.HasPrefix(state, "not heard since ")
	})
	s.cluster("transfer", "b1")

	// The remaining two balancers are a majority, so neither can be removed before b2.
	s.wantRefused("cluster remove", "b3", "no majority")
	s.cluster("remove", "b2")
	if m := s.members(); len(m.Members) != 2 {
		t.Errorf("cluster after removing b2 = %+v, want 2 members", m)
	}
	s.cluster("demote", "b3")
	s.await("b3 has no vote", func(m membersView) bool { return !m.member("b3").Voter })
	s.cluster("promote", "b3")
	fails(t, exitFailed, []string{`no balancer or frontend is named "b9"`}, "", append([]string{"cluster", "remove", "b9"}, s.access("b1")...)...)

	// Without a majority, commands fail.
	s.running["b3"].stop()
	delete(s.running, "b3")
	s.await("there is no leader", func(m membersView) bool { return m.Leader == "" })
	r := try(t, "", append([]string{"cluster", "invite", "--role", "backend", "--name", "x"}, s.access("b1")...)...)
	if r.code != exitFailed || !strings.Contains(r.stderr, "no balancer leads") || !strings.Contains(r.stderr, "majority") {
		t.Errorf("invite without a majority: exit code %d, stderr %q; want a failure that mentions the majority", r.code, r.stderr)
	}
}

// wantRefused runs a command on a node and checks that the cluster refuses it.
func (s *site) wantRefused(command, id, wantText string) {
	s.t.Helper()
	fails(s.t, exitFailed, []string{"refused by the cluster", wantText}, "", slices.Concat(strings.Fields(command), []string{id}, s.access("b1"))...)
}

// TestFollowerIsMissed checks that the leader reports how long a follower has been unreachable.
func TestFollowerIsMissed(t *testing.T) {
	switches.SkipUnlessSlow(t)
	t.Parallel()
	s := newSite(t)
	s.addrs["b2"] = testkit.ReserveAddr(t)
	token := s.cluster("invite", "--role", "balancer", "--name", "b2", "--non-voter")
	r := try(t, token, "cluster", "join", "--dir", s.nodeDir("b2"), "--address", s.addrs["b2"])
	if r.code != 0 {
		t.Fatal(r.stderr)
	}
	s.start("b2")
	s.await("b2 is a follower", func(m membersView) bool { return m.member("b2").State == "follows" })
	if s.members().member("b2").Voter {
		t.Error("b2 is a voter, want a non-voter")
	}
	s.kill("b2")
	s.await("b2 is reported as silent", func(m membersView) bool { return strings.HasPrefix(m.member("b2").State, "silent for ") })
	awaitCommand(t, exitFailed, []string{"[!] balancers: 1 of 2 up; no response from b2"}, "status", "--check", "--dir", s.nodeDir("b1"))
}

// TestOperator checks the commands with an operator's certificate.
func TestOperator(t *testing.T) {
	switches.SkipUnlessLong(t)
	t.Parallel()
	s := newSite(t)
	s.join("operator", "alice")
	asOperator := func(args ...string) string {
		return do(t, append(args, "--dir", s.nodeDir("alice"))...)
	}
	status := decode[statusView](t, asOperator("status", "--json"))
	if !strings.HasSuffix(status.Destination, ".b32.i2p") || len(status.Frontends) != 0 {
		t.Errorf("status = %+v, want a b32 address and no frontends", status)
	}
	asOperator("cluster", "policy", "set", "--own-life", "80s", "--rotation", "never")
	asOperator("cluster", "policy", "set", "--own-refresh", "9s")
	policy := decode[map[string]any](t, asOperator("cluster", "policy", "show", "--json"))
	if policy["own_life"] != "1m20s" || policy["own_refresh"] != "9s" || policy["rotation"] != "never" || policy["merged_life"] != "0s" {
		t.Errorf("policy = %v, want own_life 1m20s, own_refresh 9s, rotation never and merged_life 0s", policy)
	}
	fails(t, exitFailed, []string{"OwnRefresh"}, "", "cluster", "policy", "set", "--own-refresh", "1h", "--dir", s.nodeDir("alice"))

	// Restoring a backup restores the earlier policy.
	file := filepath.Join(t.TempDir(), "state.backup")
	before := s.members().Generation
	asOperator(encrypted(t, "backup", file)...)
	asOperator("cluster", "policy", "set", "--own-life", "0s")
	if got := asOperator(encrypted(t, "restore", file)...); !strings.Contains(got, "Restored") {
		t.Errorf("restore printed %q, want a confirmation", got)
	}
	if got := asOperator("cluster", "policy", "show"); !strings.Contains(got, "1m20s") {
		t.Errorf("policy after restore:\n%s\nwant own-life 1m20s", got)
	}
	testkit.Until(t, "the leader is active again", func() bool { return decode[statusView](t, asOperator("status", "--json")).InOffice })
	if after := s.members().Generation; after <= before {
		t.Errorf("generation after restore = %d, want more than %d", after, before)
	}
	fails(t, exitFailed, []string{"already exists"}, "", encrypted(t, "backup", file, "--dir", s.nodeDir("alice"))...)
	fails(t, exitFailed, []string{"not an Onelease backup"}, "", "restore", s.keys, "--dir", s.nodeDir("alice"))
	s.cluster("remove", "alice", "--role", "operator")
	fails(t, exitFailed, []string{"removed"}, "", "status", "--dir", s.nodeDir("alice"))
	fails(t, exitUsage, []string{"name the balancers to unlock", "--balancer"}, "", "cluster", "unlock", "--keys", s.keys, "--dir", s.nodeDir("alice"))
}

// TestUnlock checks that a balancer without stored keys does not lead until it is unlocked.
func TestUnlock(t *testing.T) {
	t.Parallel()
	dir, addr, keys := filepath.Join(testkit.SocketDir(t), "b1"), testkit.ReserveAddr(t), keyFile(t)
	do(t, "cluster", "init", "--dir", dir, "--name", "b1", "--address", addr, "--keys", keys, "--no-stored-keys")
	b := start(t, "balancer", "--dir", dir)
	b.awaitLog("onelease cluster unlock")
	b.awaitLog("balancer started")
	fails(t, exitFailed, []string{"b1 is locked", "onelease cluster unlock"}, "", "cluster", "invite", "--dir", dir, "--role", "operator", "--name", "op")
	testkit.Until(t, "b1 is reported as locked", func() bool { return strings.Contains(do(t, "cluster", "members", "--dir", dir), "answered: locked") })
	fails(t, exitFailed, []string{"another Destination"}, "", "cluster", "unlock", "--dir", dir, "--keys", keyFile(t))
	do(t, "cluster", "unlock", "--dir", dir, "--keys", keys)
	testkit.Until(t, "b1 leads", func() bool { return decode[statusView](t, do(t, "status", "--dir", dir, "--json")).InOffice })
	b.cmd.Process.Signal(syscall.SIGHUP)
	b.awaitLog("certificates reloaded")
	b.stop()
}

// TestCopiedDirectory checks that a copy of a balancer's directory can read the status, like any
// node, but cannot change the cluster.
func TestCopiedDirectory(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	dir := filepath.Join(testkit.SocketDir(t), "copy")
	for _, name := range []string{"node.json", "node.crt", "node.key", "ca.crt", "ca.key.sealed", "destination.age"} {
		content, err := os.ReadFile(filepath.Join(s.nodeDir("b1"), name))
		if err == nil {
			err = errors.Join(os.MkdirAll(dir, 0o700), os.WriteFile(filepath.Join(dir, name), content, 0o600))
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	if text := do(t, "status", "--dir", dir); !strings.Contains(text, ".b32.i2p") {
		t.Errorf("status:\n%s\nwant a b32 address", text)
	}
	for _, command := range []string{"cluster invite --role operator --name eve", "cluster policy set --hand-over-keys", "cluster remove b1", "backup " + filepath.Join(dir, "f") + " --identity-file " + identityFile(t)} {
		fails(t, exitFailed, []string{"no balancer runs with that directory", "use an operator's"}, "", append(strings.Fields(command), "--dir", dir)...)
	}
}

// TestPassphrase checks sealing the keys with a passphrase from a file.
func TestPassphrase(t *testing.T) {
	switches.SkipUnlessLong(t)
	t.Parallel()
	dir, addr := filepath.Join(testkit.SocketDir(t), "b1"), testkit.ReserveAddr(t)
	do(t, "cluster", "init", "--dir", dir, "--name", "b1", "--address", addr, "--keys", keyFile(t), "--passphrase-file", secretFile(t, "correct horse\n"))
	fails(t, exitUsage, []string{"wrong secret", "does not open", "cluster init"}, "", "balancer", "--dir", dir, "--passphrase-file", secretFile(t, "battery staple\n"))
	b := start(t, "balancer", "--dir", dir, "--passphrase-file", secretFile(t, "correct horse\n"))
	b.awaitLog("this balancer leads")
	b.stop()
}

// TestRecover checks recovery from a single surviving balancer, and then from a backup after that
// balancer has lost its state.
func TestRecover(t *testing.T) {
	switches.SkipUnlessLong(t)
	t.Parallel()
	s := newSite(t)
	s.add("b2")
	s.join("operator", "alice")
	backup := filepath.Join(t.TempDir(), "state.backup")
	s.await("a balancer leads", func(m membersView) bool { return m.Leader != "" }) // a busy machine may cause another election
	s.do(encrypted(t, "backup", backup)...)
	s.kill("b2")
	fails(t, exitFailed, []string{"in use"}, "", "cluster", "recover", "--dir", s.nodeDir("b1"), "--member", "b1="+s.addrs["b1"])
	s.kill("b1")
	fails(t, exitFailed, []string{`"b1" is not among the members`}, "", "cluster", "recover", "--dir", s.nodeDir("b1"), "--member", "b2="+s.addrs["b2"])
	old := s.addrs["b1"]
	s.addrs["b1"] = testkit.ReserveAddr(t)
	out := do(t, "cluster", "recover", "--dir", s.nodeDir("b1"), "--member", "b1="+s.addrs["b1"])
	if !strings.Contains(out, "b1 was at "+old) || !strings.Contains(out, "--balancer "+s.addrs["b1"]) {
		t.Errorf("recover printed %q, want instructions for the new address", out)
	}
	s.start("b1")
	s.await("b1 is the leader and only member", func(m membersView) bool { return m.Leader == "b1" && len(m.Members) == 1 })
	// After one command with --balancer, the operator's directory remembers the new address.
	do(t, "cluster", "members", "--dir", s.nodeDir("alice"), "--balancer", s.addrs["b1"])
	do(t, "cluster", "members", "--dir", s.nodeDir("alice"))
	// The balancer's own directory already has the new address.
	if m := decode[membersView](t, do(t, "cluster", "members", "--dir", s.nodeDir("b1"), "--json")); m.Members[0].Address != s.addrs["b1"] {
		t.Errorf("address of b1 after recovery: want %s, got members %+v", s.addrs["b1"], m)
	}

	fails(t, exitFailed, []string{"in use"}, "", encrypted(t, "restore", backup, "--offline", "--dir", s.nodeDir("b1"))...)
	s.kill("b1")
	if err := os.RemoveAll(filepath.Join(s.nodeDir("b1"), "raft")); err != nil {
		t.Fatal(err)
	}
	do(t, encrypted(t, "restore", backup, "--offline", "--dir", s.nodeDir("b1"))...)
	s.start("b1")
	s.await("b1 is the leader and only member", func(m membersView) bool { return m.Leader == "b1" && len(m.Members) == 1 })
}

// maxColumns is the maximum width of a status line.
const maxColumns = 100

// fourRouters returns a leader's status with three members and a publisher. The names are long, and
// one member is disconnected.
func fourRouters(t *testing.T, now time.Time) *controlpb.Status {
	t.Helper()
	keys, err := i2p.GenerateKeys()
	if err != nil {
		t.Fatal(err)
	}
	merged := &i2p.LeaseSet2{
		Destination: keys.Destination, Published: now.Add(-5 * time.Second), Expires: now.Add(145 * time.Second),
		Keys: []i2p.EncryptionKey{{Type: i2p.CryptoX25519, Key: make([]byte, 32)}},
	}
	s := &controlpb.Status{
		Leader: true, LeaderName: "balancer-1", LeaderAddress: "10.0.0.1:7660", Term: 12, Destination: keys.Destination.Base32(), Publishes: 345,
		Publication: &controlpb.Publication{AtMs: now.UnixMilli() - 5000, Publishers: []string{"router-falkenstein-4"}, TakenBy: []string{"router-falkenstein-4"}, TakenMs: now.UnixMilli() - 4990},
		NetDb:       &controlpb.NetDB{AtMs: now.UnixMilli() - 20_000, By: "router-falkenstein-2", Found: true, FoundMs: now.UnixMilli() - 20_000},
	}
	for i := range byte(4) {
		f := &controlpb.FrontendStatus{
			Name: fmt.Sprintf("router-falkenstein-%d", i+1), Member: i < 3, Publisher: i == 3, Attached: i != 2, Up: i != 2, Listed: 3, InstalledSeq: 123456,
			ClockKnown: true, ClockOffMs: -40, Own: &controlpb.LeaseSetStatus{Seq: 123456, Published: now.Unix() - 8, Expires: now.Unix() + 92, Leases: 3},
			Draining: i == 1, DrainUntilMs: now.Add(9*time.Minute + 58*time.Second).UnixMilli(),
		}
		for n := range byte(3) {
			l := i2p.Lease{Gateway: i2p.Hash{i, n}, Tunnel: uint32(n), End: now.Add(time.Duration(i+1) * time.Minute).Truncate(time.Second)}
			f.Leases = append(f.Leases, &controlpb.Lease{Gateway: l.Gateway[:], TunnelId: l.Tunnel, EndMs: l.End.UnixMilli()})
			if i < 3 {
				merged.Leases = append(merged.Leases, l)
			}
		}
		s.Frontends = append(s.Frontends, f)
	}
	s.Frontends[2].Error = "the last LeaseSet was refused"
	raw, err := merged.Sign(keys)
	if err != nil {
		t.Fatal(err)
	}
	s.Merged = &controlpb.LeaseSetStatus{Term: 12, Seq: 123456, Published: now.Unix() - 5, Expires: now.Unix() + 145, Leases: 9, Routers: 3, LeaseSet: raw}
	return s
}

// TestClusterStatusText checks that the status text is complete and fits a terminal.
func TestClusterStatusText(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		now := time.Now().Truncate(time.Second) // LeaseSet dates have a resolution of one second
		var text strings.Builder
		statusOf(fourRouters(t, now), now).text(&text)
		for _, line := range strings.Split(text.String(), "\n") {
			if len(line) > maxColumns && !strings.HasPrefix(line, "[!]") {
				t.Errorf("line has %d columns, want at most %d: %s", len(line), maxColumns, line)
			}
		}
		for _, want := range []string{
			"Leader       balancer-1 10.0.0.1:7660\n", "LeaseSet     9 leases of 3 routers, 5 s old, seq 123456 of term 12\n",
			"Published    5s ago, installed in the routers of router-falkenstein-4\n", "netDB        found by router-falkenstein-2, 20s ago\n",
			"draining, 9m", "router-falkenstein-3: the last LeaseSet was refused\n", "+0.0 s", "  no\n",
			"\n[!] frontends: 3 of 4 are connected with a working router; router-falkenstein-3 is disconnected\n",
		} {
			if !strings.Contains(text.String(), want) {
				t.Errorf("status does not contain %q", want)
			}
		}
		if t.Failed() {
			t.Log("\n" + text.String())
		}
	})
}

// TestClusterStatusJSON checks that the JSON status reports the cluster's health and, for each
// tunnel, whether it is listed.
func TestClusterStatusJSON(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		now := time.Now().Truncate(time.Second) // LeaseSet dates have a resolution of one second
		text, err := json.Marshal(statusOf(fourRouters(t, now), now))
		if err != nil {
			t.Fatal(err)
		}
		v := decode[statusView](t, string(text))
		if v.healthy() || v.NetDB == nil || !v.NetDB.Found || v.Publication == nil || len(v.Publication.GivenTo) != 1 || v.Leader != "balancer-1" {
			t.Errorf("status = %s, want an unhealthy cluster led by balancer-1, published through one router and found in the netDB", text)
		}
		for i, f := range v.Frontends {
			for _, tunnel := range f.Tunnels {
				if tunnel.Listed != (i < 3) || tunnel.Gateway == "" || tunnel.Ends.Sub(now) < 50*time.Second {
					t.Errorf("tunnel of %s = %+v, want Listed %v, a gateway and at least 50s left", f.Name, tunnel, i < 3)
				}
			}
			if len(f.Tunnels) != 3 || f.Own == nil || (f.ClockOffMS == nil) != (i == 2) {
				t.Errorf("frontend = %+v, want 3 tunnels, a LeaseSet, and a clock offset only if attached", f)
			}
		}
		if !statusOf(&controlpb.Status{Leader: true, Frontends: []*controlpb.FrontendStatus{{Attached: true, Up: true}}, Merged: &controlpb.LeaseSetStatus{Expires: now.Unix() + 9}}, now).healthy() {
			t.Error("status of an older leader, which has fewer fields, is unhealthy; want healthy")
		}
	})
}

// checkWatch checks that status --watch prints the status repeatedly until SIGTERM.
func (s *site) checkWatch() {
	s.t.Helper()
	fails(s.t, exitUsage, []string{"--check cannot be combined with --watch"}, "", append([]string{"status", "--watch", "--check"}, s.access("b1")...)...)
	fails(s.t, exitUsage, []string{"--every 0s"}, "", append([]string{"status", "--every", "0s"}, s.access("b1")...)...)
	watch := program(s.t, append([]string{"status", "--watch", "--every", "10ms"}, s.access("b1")...)...)
	out, err := watch.StdoutPipe()
	if err == nil {
		err = watch.Start()
	}
	if err != nil {
		s.t.Fatal(err)
	}
	times := 0
	for lines := bufio.NewScanner(out); times < 2 && lines.Scan(); {
		if strings.HasPrefix(lines.Text(), "[!] frontends: ") {
			times++
		}
	}
	watch.Process.Signal(syscall.SIGTERM)
	_, _ = io.Copy(io.Discard, out)
	if err := watch.Wait(); err != nil || times < 2 {
		s.t.Errorf("status --watch printed the status %d times and exited with %v, want 2 times and success", times, err)
	}
}

func statusOf(s *controlpb.Status, now time.Time) statusView {
	return statusView(rolestatus.ClusterStatusOf(s, now))
}
