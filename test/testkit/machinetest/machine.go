package machinetest

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/balancer/controlplane"
	"github.com/onelease/onelease/balancer/sealedkeys"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/machine/clustermember"
	"github.com/onelease/onelease/machine/upprocess"
	"github.com/onelease/onelease/monitor/admin"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/admintest"
	"github.com/onelease/onelease/test/testkit/netsim"
)

// A Machine has an edge, an application for each site, and at most one "onelease up" process.
type Machine struct {
	Name string
	File File
	// Dir is the setting dir. Kill and Join change it.
	Dir  string
	Edge *netsim.Edge

	w         *World
	host      *netsim.Machine
	memory    string // the directory that stands for its tmpfs
	tokenFile string
	freeDisk  func()                    // nil unless the disk is full
	diskFault atomic.Pointer[diskFault] // nil unless it stalls or is read-only
	process   atomic.Pointer[process]   // nil while none runs
	clock     clock

	// Guarded by World.mu.
	applications map[*Site]*Application
	hasRun       bool
	stoppedAt    time.Time // when a clean stop began; zero after a start or a kill
	removedAt    time.Time // when its removal was confirmed
	removing     bool      // its removal was requested, and may have taken effect
	draining     bool      // likewise its drain
}

// NewMachine adds a machine whose file has the given sites. Its edge runs, but Onelease does not yet.
func (w *World) NewMachine(sites ...*Site) *Machine {
	host := w.network.NewMachineBehindEdge(false)
	m := &Machine{
		Name: fmt.Sprint("m", len(w.Machines)+1), File: File{Port: 7660, Router: "edge", Edge: host.Config.Edge}, Edge: host.Edge,
		w: w, host: host, applications: map[*Site]*Application{},
	}
	m.File.Name = m.Name
	w.LAN.SetLine(m.Name, &m.Edge.Line)
	m.Dir = m.NewDir()
	m.ClearMemory()
	for _, s := range sites {
		m.File.Add(s)
	}
	m.update(func() { w.Machines = append(w.Machines, m) })
	return m
}

// NewDir returns an empty directory.
func (m *Machine) NewDir() string { return testkit.Must(os.MkdirTemp(m.w.dir, m.Name+"-")) }

// update changes what the referee reads.
func (m *Machine) update(change func()) {
	m.w.mu.Lock()
	defer m.w.mu.Unlock()
	change()
}

// Address returns the address at which other machines reach this one.
func (m *Machine) Address() string { return fmt.Sprint(m.Name, ":", m.File.Port) }

// Runs reports whether the machine has a process.
func (m *Machine) Runs() bool { return m.process.Load() != nil }

// Start starts the process, unless it runs. It returns the error that the command would print.
func (m *Machine) Start() error {
	if m.Runs() {
		return nil
	}
	m.w.Logf("%s starts", m.Name)
	m.RepairDisk()
	err := m.startProcess()
	if err != nil {
		m.w.Logf("%s cannot start: %v", m.Name, err)
	}
	return err
}

// stopLimit is far longer than the drain limit and all timeouts of a shutdown.
const stopLimit = 5 * time.Minute

// Stop sends SIGTERM, and waits for the process to exit.
func (m *Machine) Stop() {
	p := m.process.Load()
	if p == nil {
		return
	}
	m.w.Logf("%s stops", m.Name)
	m.update(func() { m.stoppedAt = time.Now() })
	p.terminate()
	select {
	case <-p.exited:
	case <-time.After(stopLimit):
		m.w.t.Fatalf("%s has not exited %v after SIGTERM", m.Name, stopLimit)
	}
	if p.abandoned {
		m.leaveFiles()
	}
	m.endDiskFault()
}

// AnnounceRestart sends SIGUSR2, as the packaged unit does before the SIGTERM of a restart.
func (m *Machine) AnnounceRestart() {
	if p := m.process.Load(); p != nil {
		p.isRestart.Store(true)
	}
}

// Restart is "systemctl restart" of the packaged unit.
func (m *Machine) Restart() error {
	m.AnnounceRestart()
	m.Stop()
	return m.Start()
}

// Kill sends SIGKILL. Goroutines cannot be killed, so the process loses its connections and shuts
// down unseen, while the machine continues with a copy of the directory as it was at that moment.
func (m *Machine) Kill() {
	synctest.Wait()
	p := m.process.Load()
	if p == nil {
		return
	}
	m.w.Logf("%s is killed", m.Name)
	m.w.check() // its state may have a commit that no other machine knows of yet
	m.leaveFiles()
	p.disconnect()
	p.terminate()
	m.endDiskFault()
}

// leaveFiles continues with a copy of the files that the goroutines of a dead process may still change.
func (m *Machine) leaveFiles() {
	m.Dir = m.CopyDir()
	m.memory = m.copyOf(m.memory)
}

// CopyDir returns a copy of the directory, with its modes and times.
func (m *Machine) CopyDir() string { return m.copyOf(m.Dir) }

// ClearMemory removes what a stopped process has left for its successor, as a reboot does.
func (m *Machine) ClearMemory() { m.memory = m.NewDir() }

func (m *Machine) copyOf(dir string) string {
	synctest.Wait() // nothing writes until the clock advances
	copied := m.NewDir()
	testkit.Check(m.w.t, filepath.Walk(dir, func(path string, info fs.FileInfo, err error) error {
		if err != nil {
			return err
		}
		to := copied + strings.TrimPrefix(path, dir)
		if info.IsDir() {
			return os.MkdirAll(to, info.Mode())
		}
		content, err := os.ReadFile(path)
		return errors.Join(err, os.WriteFile(to, content, info.Mode()), os.Chtimes(to, time.Time{}, info.ModTime()))
	}))
	return copied
}

// Reload sends SIGHUP, and returns the error that the process would log.
func (m *Machine) Reload() error {
	p := m.process.Load()
	if p == nil {
		return errNoProcess
	}
	config, err := p.config()
	if err == nil {
		err = p.Reload(m.w.t.Context(), config)
	}
	m.w.Logf("%s has reloaded: %v", m.Name, err)
	return err
}

func (m *Machine) close() {
	m.RepairDisk()
	if p := m.process.Load(); p != nil {
		p.disconnect()
		p.terminate()
	}
	for _, s := range m.w.Sites {
		m.Application(s).server.Close()
	}
}

// SetDiskFull makes the writes of the Raft state fail until the next start, or work again.
func (m *Machine) SetDiskFull(full bool) {
	if m.freeDisk != nil {
		m.freeDisk()
		m.freeDisk = nil
	}
	if full {
		m.freeDisk = fill(filepath.Join(m.Dir, "raft"))
	}
}

// DiskFull returns the value of SetDiskFull.
func (m *Machine) DiskFull() bool { return m.freeDisk != nil }

// AgeCertificates dates the certificates of a stopped machine back, as if it had been off that long.
func (m *Machine) AgeCertificates(age time.Duration) {
	m.w.Logf("the certificates of %s are %v old", m.Name, age)
	then, seal := time.Now().Add(-age), sealedkeys.CASeal(m.w.Sites[0].Keys)
	ca := testkit.Must(pki.LoadSealed(m.Dir, seal))
	ca = testkit.Must(ca.Redate(m.Dir, seal, then))
	for _, dir := range append(testkit.Must(filepath.Glob(filepath.Join(m.Dir, "members", "*"))), m.Dir) {
		testkit.Check(m.w.t, ca.Reissue(testkit.Must(pki.Load(dir)), dir, then))
	}
}

// Node returns the machine's balancer, or nil if it does not run.
func (m *Machine) Node() *controlplane.Node {
	if p := m.process.Load(); p != nil {
		return p.machine.Node()
	}
	return nil
}

// Voters returns the names of the voters, as far as the machine knows them.
func (m *Machine) Voters() (names []string) {
	node := m.Node()
	if node == nil {
		return nil
	}
	members, _ := node.Store().Members() // none once the store is closed
	for _, member := range members {
		if member.Voter {
			names = append(names, member.ID)
		}
	}
	return names
}

// Backend returns the machine's backend of a site, or nil if it runs none.
func (m *Machine) Backend(s *Site) *clustermember.Backend {
	p := m.process.Load()
	if p == nil {
		return nil
	}
	for _, running := range p.Sites() {
		if b := running.Member(); b.Destination().Hash() == s.Keys.Destination.Hash() {
			return b
		}
	}
	return nil
}

// leases returns the site's inbound tunnels at the machine's routers.
func (m *Machine) leases(s *Site) (all []i2p.Lease) {
	p := m.process.Load()
	if p == nil {
		return nil
	}
	for _, f := range p.machine.Frontends() {
		if s == m.w.Sites[0] {
			all = append(all, f.Status().Pool...)
		}
		for _, added := range f.Added() {
			if added.Destination == s.Keys.Destination.Base32() {
				all = append(all, added.Status.Pool...)
			}
		}
	}
	return all
}

// Ready reports whether the machine's status says that a site is ready.
func (m *Machine) Ready(s *Site) bool {
	p := m.process.Load()
	if p == nil || m.Backend(s) == nil {
		return false
	}
	snapshot := p.Watch()
	for _, site := range snapshot.Status.(upprocess.Status).Sites {
		if site.Destination == s.Address() {
			return site.Ready
		}
	}
	return snapshot.Ready()
}

// Status returns the summary and the checks of "onelease status".
func (m *Machine) Status() string {
	p := m.process.Load()
	if p == nil {
		return errNoProcess.Error()
	}
	snapshot := p.Watch()
	lines := []string{"up is " + snapshot.Line()}
	for _, check := range snapshot.Checks {
		lines = append(lines, check.String())
	}
	return strings.Join(lines, "\n")
}

// Metrics returns the lines of the machine's route /metrics.
func (m *Machine) Metrics() []string { return admintest.Lines(m.w.t, m.process.Load().Watch()) }

// Report is "onelease report".
func (m *Machine) Report() (report admin.BugReport) {
	response := httptest.NewRecorder()
	watcher := admin.Watch(m.process.Load().Watch)
	defer watcher.Close()
	watcher.ServeBugReport(nil)(response, httptest.NewRequest("GET", "/", nil))
	testkit.Check(m.w.t, json.Unmarshal(response.Body.Bytes(), &report))
	return report
}

// AwaitStatus waits until Status contains all of the texts.
func (m *Machine) AwaitStatus(texts ...string) {
	m.w.t.Helper()
	m.w.Await(fmt.Sprintf("the status of %s to contain %q", m.Name, texts), 3*time.Minute, func() bool {
		status := m.Status()
		return !slices.ContainsFunc(texts, func(text string) bool { return !strings.Contains(status, text) })
	})
}
