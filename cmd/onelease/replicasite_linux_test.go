package main

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/test/testkit"
	ct "github.com/onelease/onelease/test/testkit/clustertest"
)

// A replicaSite is a cluster whose main site is a journal with visitors, and may have replicate-data.
type replicaSite struct {
	*dataCluster
	history *journalHistory
	program string
}

// The release "refused" damages the data, and exits.
const refusedRelease = "refused"

// releaseFailingOn returns a release that does not start on one machine.
func (s *replicaSite) releaseFailingOn(machine string) string {
	return "not-on-" + s.machines[machine].dir
}

// releaseSlowOn returns a release that needs over a minute to start on one machine.
func (s *replicaSite) releaseSlowOn(machine string) string {
	return "slow-on-" + s.machines[machine].dir
}

// journalStart runs before the journal's program.
const journalStart = `case $STATE_DIRECTORY in "${RELEASE#not-on-}"/*) echo "a module is missing" >&2; exit 1;; esac
case $STATE_DIRECTORY in "${RELEASE#slow-on-}"/*) sleep 65;; esac
echo $RELEASE >release
[ $RELEASE != ` + refusedRelease + ` ] || { echo damage >>journal; sleep 3; exit 1; }`

// newJournalSite starts a site without replicate-data.
func newJournalSite(t *testing.T, names ...string) *replicaSite {
	return startJournalSite(newDataCluster(t, names...))
}

func startJournalSite(c *dataCluster) *replicaSite {
	t := c.T
	s := &replicaSite{dataCluster: c}
	s.program = eagerJournal(t, journalStart)
	t.Cleanup(s.logStatuses)
	do(t, s.releasing("east", "1", false)...)
	s.holder("east")
	s.history = s.recordJournal(destinationIn(s.machines["east"].dir))
	s.awaitWrites = s.history.awaitWrites
	s.awaitWrites()
	return s
}

// newReplicaSite starts a site that would survive the loss of its holder, and returns that.
func newReplicaSite(t *testing.T) (s *replicaSite, holder string) {
	c := &dataCluster{edgeWorld: newEdgeWorld(t), firewalls: map[string]*firewall{}}
	s = startJournalSite(c.found([]string{"east", "west", "north"}))
	do(t, s.releasing("east", "1", true)...)
	return s, s.awaitProtection()
}

// logStatuses explains a failure. Restarted machines have been killed by now, so awaitReplicas calls it too.
func (s *replicaSite) logStatuses() {
	if !s.Failed() {
		return
	}
	for name, m := range s.machines {
		if m.process.cmd.ProcessState == nil {
			s.Logf("status of %s:\n%s", name, try(s.T, "", s.via(name, "status")...).stdout)
		}
	}
}

func (s *replicaSite) releasing(via, release string, isReplicated bool) []string {
	return s.deploying(via, s.program, fmt.Sprintf("env = { RELEASE = %q }\nreplicate-data = %t", release, isReplicated))
}

// awaitReplicas waits until the check replicas matches a pattern on all running machines, and returns the submatches.
func (s *replicaSite) awaitReplicas(pattern string) (match []string) {
	s.Helper()
	defer s.logStatuses()
	wanted := regexp.MustCompile(pattern)
	for name, m := range s.machines {
		if m.process.cmd.ProcessState != nil {
			continue
		}
		awaitStatus(s.T, m.dir, "up is")
		s.await(fmt.Sprintf("the check replicas of %s matches %q", name, pattern), func() bool {
			match = wanted.FindStringSubmatch(m.checks()["replicas"].Text)
			return match != nil
		})
	}
	return match
}

func (s *replicaSite) await(what string, ok func() bool) {
	s.Helper()
	defer s.logStatuses()
	ct.Await(s.T, what, ok)
}

// awaitProtection returns the holder, once the site would survive its loss and takes writes.
func (s *replicaSite) awaitProtection() (holder string) {
	s.Helper()
	defer s.logStatuses()
	s.awaitWrites()
	return s.awaitReplicas(`would survive the loss of (\w+); current copies`)[1]
}

// awaitDissolution waits until no machine has a member's files or a warning about data.
func (s *replicaSite) awaitDissolution() {
	s.Helper()
	s.awaitReplicas(`^$`)
	for name := range s.machines {
		s.await(name+" has no replica", func() bool { return !userfile.Exists(s.replicaOf(name)) })
	}
	defer s.logStatuses()
	s.awaitWrites()
}

func (s *replicaSite) replicaOf(name string) string {
	return filepath.Join(s.dataOf(name), "../replica")
}

func (s *replicaSite) unmergedOn(name string) []string {
	return testkit.Must(filepath.Glob(s.dataOf(name) + ".unmerged-*"))
}

func (s *replicaSite) expectNoUnmerged() {
	s.Helper()
	for name := range s.machines {
		if kept := s.unmergedOn(name); len(kept) > 0 {
			s.Errorf("unmerged copies on %s = %q, want none", name, kept)
		}
	}
}

// fileOn returns a file of a machine's state directory, or "".
func (s *replicaSite) fileOn(machine, name string) string {
	content, _ := os.ReadFile(filepath.Join(s.dataOf(machine), name))
	return strings.TrimSpace(string(content))
}

// countLogged counts a text in the logs of the present processes.
func (s *replicaSite) countLogged(text string) (count int) {
	for _, m := range s.machines {
		count += strings.Count(m.process.log(), text)
	}
	return count
}

// cutOff silences the connections between a machine and the others for a while. Visitors still reach it.
func (s *replicaSite) cutOff(victim string, meanwhile func()) {
	for name, wall := range s.firewalls {
		if name == victim {
			wall.silenced.Store(everybody)
		} else {
			wall.silenced.Store(int64(s.machines[victim].process.cmd.Process.Pid))
		}
		defer wall.silenced.Store(0)
	}
	meanwhile()
}

// startAll starts the machines that have exited.
func (s *replicaSite) startAll() {
	for name, m := range s.machines {
		if m.process.cmd.ProcessState != nil {
			s.start(name)
		}
	}
}
