package main

import (
	"strings"
	"testing"

	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

// TestLockedFollowers checks that status, doctor and members report balancers that could not sign
// if the leader failed, and that status warns about two voters.
func TestLockedFollowers(t *testing.T) {
	switches.SkipUnlessSlow(t)
	t.Parallel()
	s := newSite(t)
	for _, name := range []string{"b2", "b3"} {
		s.addrs[name] = testkit.ReserveAddr(t)
		s.join("balancer", name, "--address", s.addrs[name])
		s.running[name] = start(t, "balancer", "--dir", s.nodeDir(name))
		s.await(name+" has a vote", func(m membersView) bool { return m.member(name).Voter })
		if name == "b2" {
			awaitCommand(t, 1, []string{"[!] voters: with 2 voters"}, "status", "--check", "--dir", s.nodeDir("b1"))
		}
	}
	awaitCommand(t, 1, []string{"[!] locked: b2, b3 are locked", "Tolerates    no further failure", "MACHINE", "degraded"}, "status", "--check", "--dir", s.nodeDir("b1"))
	awaitCommand(t, 0, []string{"Locked, and unable to sign: b2, b3"}, "cluster", "members", "--dir", s.nodeDir("b1"))
	awaitCommand(t, 1, []string{"b2, b3 are locked"}, "doctor", "--running", "--dir", s.nodeDir("b1"))
}

func TestJoinHints(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	for role, want := range map[string]string{"balancer": "--passphrase-file", "frontend": "own", "backend": "--sam"} {
		args := []string{"cluster", "join", "--dir", s.nodeDir(role)}
		if role == "balancer" {
			args = append(args, "--address", testkit.ReserveAddr(t))
		}
		r := try(t, s.cluster("invite", "--role", role, "--name", "x"), args...)
		if _, hint, _ := strings.Cut(r.stdout, "Next:"); !strings.Contains(strings.ReplaceAll(hint, s.dir, ""), want) {
			t.Errorf("hint for a %s = %q, want it to contain %q", role, hint, want)
		}
	}
}
