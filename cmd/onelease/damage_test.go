package main

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

// TestDamagedWitness damages each file of a witness, and follows the message.
func TestDamagedWitness(t *testing.T) {
	switches.SkipUnlessLong(t)
	t.Parallel()
	s := newSite(t)
	s.add("b2")
	dir := s.nodeDir("witness")
	joinWitness := func() {
		s.addrs["witness"] = testkit.ReserveAddr(t)
		s.join("balancer", "witness", "--address", s.addrs["witness"])
		s.running["witness"] = start(t, "balancer", "--dir", dir)
		s.await("the witness has a vote", func(m membersView) bool { return m.member("witness").Voter })
	}
	joinWitness()
	backup := filepath.Join(t.TempDir(), "site.backup")
	do(t, encrypted(t, "backup", backup, "--dir", s.nodeDir("b1"))...)
	s.kill("witness")

	const remedy = `run "onelease cluster remove `
	for _, file := range []string{"ca.crt", "ca.key.sealed", "node.crt", "node.json", "node.key", "raft/raft.db"} {
		path := filepath.Join(dir, file)
		intact := testkit.Must(os.ReadFile(path))
		for _, damage := range testkit.Damages {
			testkit.Check(t, damage.Apply(path))
			if r := try(t, "", "doctor", "--dir", dir, "--quick"); r.code != exitFailed || !strings.Contains(r.stdout, remedy) {
				t.Errorf("doctor with %s %s: exit code %d, want a failure with the remedy:\n%s", file, damage.Name, r.code, r.stdout)
			}
			isUnread := file == "ca.key.sealed" && damage.Name != "lost" // a witness cannot open it
			if !isUnread {
				ctx, cancel := context.WithTimeout(t.Context(), testkit.HangLimit)
				if r := runInProcess(ctx, "", "balancer", "--dir", dir); r.code == 0 || !strings.Contains(r.stderr, remedy) {
					t.Errorf("start with %s %s: exit code %d, want a refusal with the remedy:\n%s", file, damage.Name, r.code, r.stderr)
				}
				cancel()
			}
			testkit.WriteFile(t, path, intact, 0o600)
		}
	}

	testkit.Check(t, os.RemoveAll(filepath.Join(dir, "raft")))
	fails(t, exitFailed, []string{remedy + `witness"`}, "", "balancer", "--dir", dir)
	fails(t, exitFailed, []string{"would split it"}, "", encrypted(t, "restore", backup, "--dir", dir, "--offline")...)
	fails(t, exitFailed, []string{"would split it"}, "", encrypted(t, "restore", backup, "--dir", s.nodeDir("new"), "--keys", s.keys)...)

	s.cluster("remove", "witness")
	testkit.Check(t, os.RemoveAll(dir))
	joinWitness()
}

// TestStalledLogStopsNothing gives a balancer a log that nobody reads.
func TestStalledLogStopsNothing(t *testing.T) {
	switches.SkipUnlessLong(t)
	t.Parallel()
	s := newSite(t)
	s.kill("b1")
	unread, log, err := os.Pipe()
	testkit.Check(t, err)
	defer unread.Close()
	defer log.Close()
	testkit.Check(t, log.SetWriteDeadline(time.Now().Add(time.Second)))
	if _, err := log.Write(make([]byte, 4<<20)); !os.IsTimeout(err) {
		t.Fatalf("write to a pipe that nobody reads = %v, want a timeout", err)
	}

	cmd := program(t, "balancer", "--dir", s.nodeDir("b1"), "--identity-file", s.identity)
	cmd.Stderr = log
	testkit.Check(t, cmd.Start())
	testkit.Until(t, "the balancer commits", func() bool {
		return try(t, "", "cluster", "invite", "--dir", s.nodeDir("b1"), "--role", "operator", "--name", "alice").code == 0
	})
	testkit.Check(t, cmd.Process.Signal(os.Interrupt))
	testkit.Check(t, waitOrKill(cmd))
}
