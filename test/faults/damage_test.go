package faults

import (
	"cmp"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/balancer/controlplane"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/machine/clustermember"
	"github.com/onelease/onelease/raftstate"
	"github.com/onelease/onelease/test/testkit"
	mt "github.com/onelease/onelease/test/testkit/machinetest"
)

// privateSeed is a seed whose trial has a private site with one live copy.
const privateSeed = 3

// startDamaged starts a machine that has a damaged file, and follows a remedy that needs no other machine. It reports
// whether the machine must be removed, and join again.
func (r *trial) startDamaged(m *mt.Machine, file string) (mustRejoin bool) {
	r.t.Helper()
	_, certificateErr := pki.Load(m.Dir)
	found := cmp.Or(clustermember.Inspect(m.Dir), certificateErr) // as the doctor does
	err := m.Start()
	isState := file == "raft" || file == filepath.Join("raft", "raft.db")
	switch {
	case err == nil && isState:
		r.t.Fatalf("%s has started without its state", m.Name)
	case err == nil:
		return false
	case found == nil && !strings.HasSuffix(file, ".sealed"): // a start fails only if no other machine sends that
		r.t.Errorf("the doctor finds nothing wrong with %s, but %s cannot start: %v", file, m.Name, err)
	}

	text := err.Error()
	switch {
	case strings.Contains(text, `run "onelease cluster remove `) && strings.Contains(text, "join again with a new token and a new directory"):
		return true
	case strings.Contains(text, filepath.Join(m.Dir, file)) && strings.Contains(text, "remove it once you are sure that only one cluster"):
		testkit.Check(r.t, os.Remove(filepath.Join(m.Dir, file)))
		testkit.Check(r.t, m.Start())
	default:
		r.t.Fatalf("%s with a damaged %s cannot start, and names no remedy: %v", m.Name, file, err)
	}
	return false
}

// TestEachDamagedFileHasARemedy damages some files of the first machine, and in a soak all, also of one that has joined.
// The remedy for most discards the directory, so it is followed once.
func TestEachDamagedFileHasARemedy(t *testing.T) {
	for i, name := range []string{"first machine", "voter"} {
		for _, damage := range testkit.Damages {
			if isSample := i == 0 && damage.Name == "emptied"; !isSample && !isSoak() {
				continue
			}
			t.Run(name+"/"+damage.Name, func(t *testing.T) {
				runWorld(t, func(t *testing.T, w *mt.World) {
					r := startTrial(t, w, privateSeed)
					r.damageEachFile(w.Machines[i], damage)
					r.checkHealthy()
					r.checkProtections()
				})
			})
		}
	}
}

func (r *trial) damageEachFile(m *mt.Machine, damage testkit.Damage) {
	for _, each := range r.Machines {
		r.toggleExtraSite(each)
	}
	m.AwaitStatus("up is ready")
	m.Stop()
	files := []string{"node.json", "node.key", "raft/raft.db", "members/backend-notes/node.key"}
	if isSoak() {
		files = testkit.Files(m.Dir)
	}
	for _, file := range files {
		intact := m.Dir
		m.Dir = m.CopyDir()
		r.Logf("%s is %s", file, damage.Name)
		if err := damage.Apply(filepath.Join(m.Dir, file)); err != nil && !errors.Is(err, os.ErrNotExist) {
			r.t.Fatal(err)
		}
		if r.startDamaged(m, file) {
			m.Dir = intact
			continue
		}
		m.AwaitStatus("up is ready")
		m.Stop()
	}

	testkit.Check(r.t, os.RemoveAll(filepath.Join(m.Dir, "raft")))
	err := m.Start()
	expectError(r.t, "a start without a state", err, `"onelease cluster remove `+m.Name+`"`)
	expectError(r.t, "a start without a state", err, "privacy, revoked clients and blocks")
	r.removed[m] = true
	r.repair()
}

// restoration returns "onelease restore" with the trial's backup, a new directory and m's address.
func (r *trial) restoration(m *mt.Machine) *clustermember.Restoration {
	backup := testkit.Must(raftstate.ReadBackup(strings.NewReader(string(r.backup))))
	return &clustermember.Restoration{Dir: m.NewDir(), Backup: backup, Keys: r.site.Keys, Name: m.Name, Address: m.Address(), Dial: r.dialFromLaptop}
}

// TestRestoreWaitsForTheLastMachine loses one machine after another, the backup's author first.
func TestRestoreWaitsForTheLastMachine(t *testing.T) {
	runWorld(t, func(t *testing.T, w *mt.World) {
		r := startTrial(t, w, 1)
		m1 := w.Machines[0]
		for i, remedy := range []string{"onelease cluster remove", "onelease cluster recover"} {
			w.Machines[i].Kill()
			time.Sleep(10 * time.Second)
			restore := r.restoration(m1)
			err := restore.Run()
			expectError(t, "a restore", err, remedy)
			if files := testkit.Files(restore.Dir); !errors.Is(err, controlplane.ErrMajorityRuns) || len(files) > 0 {
				t.Errorf("restore = %v, leaving %q; want ErrMajorityRuns and no files", err, files)
			}
		}

		w.Machines[2].Kill()
		restore := r.restoration(m1)
		testkit.Check(t, restore.Run())
		time.Sleep(time.Minute) // a restored state is dated ahead
		m1.Dir = restore.Dir
		testkit.Check(t, m1.Start())
		awaitNewVisitor(w, r.site, "m1")
	})
}
