package controlplane

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/cluster/clusterpb"
	"github.com/onelease/onelease/cluster/nodedir"
	"github.com/onelease/onelease/raftstate"
	"github.com/onelease/onelease/test/switches"
)

// TestRestoreBringsBackThePolicy checks that a restore brings back the policy and starts a new
// generation, and that nodes removed since the backup stay removed.
func TestRestoreBringsBackThePolicy(t *testing.T) {
	r := newRig(t)
	r.form(2)
	leader, err := r.operator().AwaitLeader(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer leader.Close()
	set := func(lifetime time.Duration) {
		t.Helper()
		_, err := leader.SetPolicy(t.Context(), &clusterpb.SetPolicyRequest{Policy: &clusterpb.Policy{OwnLifeMs: lifetime.Milliseconds()}})
		if err != nil {
			t.Fatal(err)
		}
	}
	set(80 * time.Second)
	var file bytes.Buffer
	info, err := leader.BackupTo(t.Context(), &file)
	if err != nil || info.Cluster != r.nodes[0].info.Cluster {
		t.Fatalf("BackupTo = %+v, %v; want a backup of this cluster", info, err)
	}
	set(100 * time.Second)
	remove := &clusterpb.ChangeRequest{Kind: clusterpb.ChangeRequest_KIND_REMOVE_OPERATOR, Id: "mallory"}
	if _, err := leader.Change(t.Context(), remove); err != nil {
		t.Fatal(err)
	}
	generation, err := leader.RestoreFrom(t.Context(), file.Bytes())
	if err != nil || generation <= info.Generation {
		t.Fatalf("generation after restore = %d, want above %d (err %v)", generation, info.Generation, err)
	}
	policy, err := leader.GetPolicy(t.Context(), &clusterpb.GetPolicyRequest{})
	if got := policy.GetPolicy().GetOwnLifeMs(); err != nil || got != 80_000 {
		t.Errorf("restored OwnLife = %d ms, %v; want 80000", got, err)
	}
	if marks := r.awaitLeader().marks(); len(marks) != 1 || marks[0].Name != "mallory" {
		t.Errorf("removed nodes = %v, want only the one removed since the backup", marks)
	}
	for _, n := range r.nodes {
		r.until("all nodes have the new generation", func() bool { return n.store.State().Generation == generation })
	}
	if _, err := leader.RestoreFrom(t.Context(), []byte("nonsense")); !errors.Is(err, ErrRefused) || !strings.Contains(err.Error(), "not an Onelease backup") {
		t.Errorf("RestoreFrom with garbage = %v, want ErrRefused", err)
	}
}

// TestAwaitLeader checks that AwaitLeader does not return a dead leader that a follower still
// reports.
func TestAwaitLeader(t *testing.T) {
	switches.SkipUnlessSlow(t)
	t.Parallel()
	r := newRig(t)
	r.form(3)
	client := r.client()
	r.awaitLeader().Kill()
	leader, err := client.AwaitLeader(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer leader.Close()
	if next := r.awaitLeader(); next.Address() != leader.addr {
		t.Errorf("AwaitLeader = %s, want %s", leader.addr, next.Address())
	}
}

// lateContext ends some time after its deadline, as any context can on a busy machine.
type lateContext struct {
	context.Context
	deadline time.Time
}

func (c lateContext) Deadline() (time.Time, bool) { return c.deadline, true }

// TestAwaitLeaderKeepsTheReason checks that the attempt which the deadline cuts short does not hide why the others failed.
func TestAwaitLeaderKeepsTheReason(t *testing.T) {
	switches.SkipUnlessSlow(t)
	t.Parallel()
	r := newRig(t)
	r.form(3)
	client := r.client()
	r.awaitLeader().Kill()
	r.awaitLeader().Kill()

	ctx, cancel := context.WithTimeout(t.Context(), 6*time.Second)
	defer cancel()
	_, err := client.AwaitLeader(lateContext{ctx, time.Now().Add(5 * time.Second)})
	if !errors.Is(err, ErrNoLeader) {
		t.Errorf("AwaitLeader without a majority = %v, want ErrNoLeader", err)
	}
}

// TestRestoreDirRefuses checks that RestoreDir refuses another cluster's backup.
func TestRestoreDirRefuses(t *testing.T) {
	r := newRig(t)
	if err := Init(InitConfig{Dir: r.nodeDir(0), ID: "b1", Address: "127.0.0.1:1", Keys: r.keys}); err != nil {
		t.Fatal(err)
	}
	err := RestoreDir(r.nodeDir(0), &raftstate.Backup{BackupInfo: raftstate.BackupInfo{Cluster: "other"}})
	if !errors.Is(err, ErrInvalid) || !strings.Contains(err.Error(), "other") {
		t.Errorf("RestoreDir = %v, want ErrInvalid naming the other cluster", err)
	}
}

// TestRecoverElsewhere changes the address of one of three balancers, by Recover or by a peers.json
// on each, and checks that all nodes then use the new address.
func TestRecoverElsewhere(t *testing.T) {
	switches.SkipUnlessSlow(t)
	t.Parallel()
	for name, recover := range map[string]func(dir string, members []raftstate.Member) error{"Recover": Recover, "peers.json": writePeers} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newRig(t)
			r.form(3)
			frontend := r.join("frontend", "f1")
			var listeners []net.Listener
			var members []raftstate.Member
			var addrs []string
			for i, n := range r.nodes {
				n.Kill()
				addr := n.Address()
				if i == 0 {
					addr = "127.0.0.1:0"
				}
				ln, err := net.Listen("tcp", addr)
				if err != nil {
					t.Fatal(err)
				}
				listeners = append(listeners, ln)
				addrs = append(addrs, ln.Addr().String())
				members = append(members, raftstate.Member{ID: n.Name(), Addr: addrs[i], Voter: true})
			}
			for i := range r.nodes {
				if err := recover(r.nodeDir(i), members); err != nil {
					t.Fatal(err)
				}
			}
			for i, ln := range listeners {
				if n := r.start(i, ln); n.Address() != addrs[i] {
					t.Errorf("address of %s = %s, want %s", n.Name(), n.Address(), addrs[i])
				}
			}
			if err := r.leader().conn.Close(); err != nil { // an operator finds the leader by its address
				t.Error(err)
			}
			r.until("the frontend has learned the new address", func() bool {
				client, err := NewClient(frontend)
				if err != nil {
					t.Fatal(err)
				}
				info, err := nodedir.Read(frontend)
				return client.Upkeep(t.Context()) == nil && err == nil && slices.Contains(info.Balancers, addrs[0])
			})
		})
	}
}

// writePeers writes a peers.json, which the next start applies as Recover does.
func writePeers(dir string, members []raftstate.Member) error {
	text := "["
	for i, m := range members {
		if i > 0 {
			text += ","
		}
		text += fmt.Sprintf(`{"id":%q,"address":%q}`, m.ID, m.Addr)
	}
	return os.WriteFile(filepath.Join(dir, stateName, "peers.json"), []byte(text+"]"), 0o600)
}
