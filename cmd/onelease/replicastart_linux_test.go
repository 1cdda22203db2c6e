package main

import (
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/onelease/onelease/test/testkit"
)

func TestReplicatedSiteLeavesAMachineWhereItCannotStart(t *testing.T) {
	s, first := newReplicaSite(t)
	broken, healthy := s.others(first)[0], s.others(first)[1]
	do(t, s.releasing(first, s.releaseFailingOn(broken), true)...)
	s.expectHolder(first)
	failure := []string{"service notes fails on " + broken, "a module is missing"}

	s.history.measure("refused choice", func() {
		fails(t, exitFailed, append(failure, first+" serves the site"), "", s.choosing(broken, first)...)
	})
	s.expectHolder(first)

	do(t, s.via(first, "drain", healthy)...)
	fails(t, exitFailed, failure, "", s.via(first, "drain", first)...)
	s.awaitWrites()

	// The stop can pass the data only to the broken machine, and the healthy one becomes eligible afterwards.
	s.machines[first].process.stop()
	awaitCommand(t, exitFailed, failure, s.via(healthy, "status")...)
	do(t, s.via(healthy, "undrain", healthy)...)
	s.awaitWrites()
	s.start(first)
	s.expectHolder(healthy)
	s.expectNoUnmerged()
}

func TestDrainTriesTheNextMachine(t *testing.T) {
	s, first := newReplicaSite(t)
	broken, healthy := "west", "north" // in the order of their connections
	do(t, s.releasing(first, s.releaseFailingOn(broken), true)...)
	s.expectHolder(first)

	do(t, s.via(first, "drain", first)...)
	s.expectHolder(healthy)
	if log := s.machines[broken].process.log(); !strings.Contains(log, "a module is missing") {
		t.Errorf("%s was not the first target:\n%s", broken, log)
	}
}

func TestMoveWaitsForASlowStart(t *testing.T) {
	s, first := newReplicaSite(t)
	slow := s.others(first)[0]
	do(t, s.releasing(first, s.releaseSlowOn(slow), true)...)
	s.expectHolder(first)

	do(t, s.choosing(slow, first)...)
	s.expectHolder(slow)
}

func TestSecondOfTwoGivesBackWhatItCannotStart(t *testing.T) {
	s := newJournalSite(t, "east", "west")
	do(t, s.releasing("east", s.releaseFailingOn("west"), true)...)
	s.awaitReplicas("current copies: east, west")

	fails(t, exitFailed, []string{"service notes fails on west", "east serves the site"}, "", s.choosing("west", "east")...)
	s.awaitWrites()
	s.awaitReplicas("loss of east, since a takeover needs three machines")
}

func TestOneCrashAfterAMovePassesNothingOn(t *testing.T) {
	s, first := newReplicaSite(t)
	second := s.others(first)[0]
	do(t, s.choosing(second, first)...)
	plugin := s.machines[second].report().Status.Backend.Services[0].Instances[0]
	testkit.Check(t, syscall.Kill(plugin.PID, syscall.SIGKILL))
	time.Sleep(5 * time.Second)

	s.expectHolder(second)
	if log := s.machines[second].process.log(); strings.Contains(log, "passing the replicated data on") {
		t.Errorf("%s has passed the data on:\n%s", second, log)
	}
}
