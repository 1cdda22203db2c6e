package faults

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/onelease/onelease/balancer/controlplane"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/machine/clustermember"
	"github.com/onelease/onelease/test/testkit"
	mt "github.com/onelease/onelease/test/testkit/machinetest"
)

// An event is a fault or an operator's change that concerns one machine. It may happen in any state,
// so commands may fail. A lasting fault must be undone by trial.repair, and known to trial.mustServe.
type event struct {
	name  string
	apply func(*trial, *mt.Machine)
}

var events = []event{
	{"kill", func(_ *trial, m *mt.Machine) { m.Kill() }},
	{"crash and restart", (*trial).crash},
	{"power loss", (*trial).losePower},
	{"partition", func(r *trial, m *mt.Machine) { r.LAN.Hang(m.Name) }},
	{"one-way partition", (*trial).blockOneWay},
	{"delayed replies", (*trial).delayReplies},
	{"passing trouble", (*trial).passTrouble},
	{"wrong clock", (*trial).setWrongClock},
	{"edge fault", (*trial).breakEdge},
	{"application fault", (*trial).breakApplication},
	{"maintenance", (*trial).maintainApplication},
	{"shared outage", (*trial).shareOutage},

	{"full disk", func(_ *trial, m *mt.Machine) { m.SetDiskFull(true) }},
	{"read-only disk", func(_ *trial, m *mt.Machine) { m.SetDiskReadOnly() }},
	{"stalled disk", func(r *trial, m *mt.Machine) { m.StallDisk(r.upTo(25 * time.Second)) }},
	{"hung disk", func(r *trial, m *mt.Machine) {
		m.StallDisk(pick(r, forGood, forGood, 30*time.Second+r.upTo(time.Minute)))
	}},
	{"slow disks", (*trial).slowAllDisks},
	{"lost state", func(r *trial, m *mt.Machine) { r.damage(m, "raft", testkit.Damages[0]) }},
	{"damaged file", (*trial).damageAnyFile},
	{"old image", (*trial).bootOldImage},

	{"stop", func(_ *trial, m *mt.Machine) { m.Stop() }},
	{"restart", (*trial).restart},
	{"reload", (*trial).toggleExtraSite},
	{"differing file", (*trial).restartWithOtherFile},
	{"renamed site", (*trial).renameSite},
	{"renamed router", (*trial).renameRouter},
	{"new address", (*trial).changeAddress},
	{"aged certificates", (*trial).returnAfterMonths},
	{"removal", (*trial).remove},
	{"restore", func(r *trial, _ *mt.Machine) { _ = r.Restore(r.backup) }},
	{"drain", (*trial).drain},
	{"hand-over", (*trial).handOver},
	{"concurrent joins", (*trial).joinConcurrently},
}

// sharedEvents are those that may affect other machines than the chosen one.
var sharedEvents = []string{"shared outage", "slow disks", "new address", "hand-over"}

// applyEvent applies a random event, preferably to the leader or to the machine with the live copy. It returns
// that machine, or nil if the event concerns others.
func (r *trial) applyEvent() *mt.Machine {
	e := pick(r, events...)
	m := cmp.Or(pick(r, r.Leader(), r.Holder(r.site), nil, nil), pick(r, r.Machines...))
	r.Logf("EVENT %s: %s", e.name, m.Name)

	// How many numbers an event draws depends on the cluster's state, which must not change later events.
	outer := r.random
	r.random = rand.New(rand.NewPCG(outer.Uint64(), 0))
	e.apply(r, m)
	r.random = outer
	if slices.Contains(sharedEvents, e.name) {
		return nil
	}
	return m
}

func (r *trial) crash(m *mt.Machine) {
	m.Kill()
	time.Sleep(r.upTo(15 * time.Second))
	r.start(m)
}

// losePower kills a machine and its edge without closing their connections.
func (r *trial) losePower(m *mt.Machine) {
	r.LAN.Hang(m.Name)
	m.Kill()
	m.ClearMemory()
	r.disturbEdge(m, killedEdge)
}

func (r *trial) blockOneWay(m *mt.Machine) {
	from := pick(r, "", "m1", "m2", "m3") // "" means all
	r.Logf("nothing passes from %q to %s", from, m.Name)
	r.LAN.Block(from, m.Name)
}

// delayReplies holds back all that a machine receives for some seconds, while its own requests arrive.
func (r *trial) delayReplies(m *mt.Machine) {
	r.LAN.Block("", m.Name)
	time.Sleep(r.upTo(8 * time.Second))
	r.LAN.Unblock("", m.Name)
}

// slowAllDisks stalls all disks together, as the storage of one host does.
func (r *trial) slowAllDisks(*mt.Machine) {
	duration := r.upTo(time.Minute)
	for _, m := range r.Machines {
		m.StallDisk(duration)
	}
	time.Sleep(duration)
}

func (r *trial) damageAnyFile(m *mt.Machine) {
	m.Kill()
	r.damage(m, pick(r, testkit.Files(m.Dir)...), pick(r, testkit.Damages...))
}

// damage lets a power cut damage a file. If that costs the machine, it counts as removed.
func (r *trial) damage(m *mt.Machine, file string, damage testkit.Damage) {
	if len(r.removed) > 0 {
		return
	}
	r.Logf("%s of %s is %s", file, m.Name, damage.Name)
	m.Kill()
	m.ClearMemory()
	testkit.Check(r.t, damage.Apply(filepath.Join(m.Dir, file)))
	if r.startDamaged(m, file) {
		r.removed[m] = true
	}
}

// bootOldImage puts a machine back to the start of the trial. It has then forgotten what it had confirmed, which Raft
// tolerates only while the others have it all.
func (r *trial) bootOldImage(m *mt.Machine) {
	r.repair()
	r.checkHealthy()
	if r.images[m] == "" {
		return
	}
	m.Kill()
	m.ClearMemory()
	time.Sleep(10 * time.Second)
	m.Dir = r.images[m]
	m.Dir = m.CopyDir()
	r.start(m)
	r.checkHealthy()
}

// passTrouble gives a machine a trouble from which it returns.
func (r *trial) passTrouble(m *mt.Machine) {
	kind, duration := r.pickTrouble()
	r.Logf("%s is %s for %v", m.Name, kind.name, duration)
	r.repairEdge(m)
	disturb(r.World, kind.disturb, duration, m)
}

// setWrongClock steps a machine's clock, and may then make that machine the leader.
func (r *trial) setWrongClock(m *mt.Machine) {
	m.SetClock(pick(r, -time.Hour, -3*time.Minute, -20*time.Second, 20*time.Second, 90*time.Second, 10*time.Minute))
	if m.Runs() && r.toss() {
		_ = m.Lead()
	}
}

func (r *trial) breakEdge(m *mt.Machine) {
	r.disturbEdge(m, pick(r, pausedEdge, killedEdge, lostUplink))
}

func (r *trial) disturbEdge(m *mt.Machine, d disturbance) {
	r.repairEdge(m)
	d(r.World, m, true)
	r.brokenEdges[m] = d
}

func (r *trial) breakApplication(m *mt.Machine) {
	m.Application(r.site).Set(pick(r, mt.Slow, mt.Failing, mt.Down))
}

func (r *trial) maintainApplication(m *mt.Machine) {
	r.breakApplication(m)
	time.Sleep(r.upTo(90 * time.Second))
	m.Application(r.site).Set(mt.Healthy)
}

// shareOutage gives all machines the same fault for a while.
func (r *trial) shareOutage(*mt.Machine) {
	for _, m := range r.Machines {
		r.repairEdge(m)
	}
	d := pick(r, pausedEdge, killedEdge, lostUplink, lostLAN, application(mt.Failing))
	disturb(r.World, d, 10*time.Second+r.upTo(80*time.Second), r.Machines...)
}

func (r *trial) restart(m *mt.Machine) {
	m.Stop()
	time.Sleep(r.upTo(30 * time.Second))
	r.start(m)
}

// toggleExtraSite adds a site to one machine, or removes it. The former needs a leader.
func (r *trial) toggleExtraSite(m *mt.Machine) {
	if m.DiskStalls() { // the reload would wait for it
		return
	}
	if m.File.Table(r.extra) != nil {
		m.File.Remove(r.extra)
	} else {
		m.File.Add(r.extra)
	}
	if m.Reload() != nil {
		m.File.Remove(r.extra)
	}
}

// restartWithOtherFile gives a machine a file without the site's protections, and with other tunnels.
func (r *trial) restartWithOtherFile(m *mt.Machine) {
	table := m.File.Table(r.site)
	table.OneAtATime = nil
	table.Private = ""
	table.Settings = pick(r, "", "hops = 2", "tunnels = 2")
	r.restart(m)
}

// renameSite starts a machine with another name for the site, and without its protections. The
// operator undoes that when it is refused.
func (r *trial) renameSite(m *mt.Machine) {
	table := m.File.Table(r.site)
	before := *table
	*table = mt.Table{Site: r.site, Name: "renamed", KeyFile: before.KeyFile, Scheme: before.Scheme}
	if m.Restart() == nil {
		r.t.Errorf("%s has started with another name for the site, want a refusal", m.Name)
	}
	*table = before
	r.start(m)
}

func (r *trial) renameRouter(m *mt.Machine) {
	m.File.Router = pick(r, "edge", "i2pd", "local")
	r.restart(m)
}

// changeAddress moves only m3, since machines that all move at the same time cannot find each other.
func (r *trial) changeAddress(*mt.Machine) {
	m := r.Machines[2]
	m.File.Port++
	r.restart(m)
}

const month = 30 * 24 * time.Hour

// returnAfterMonths starts a machine with certificates that are due for renewal, or have expired.
func (r *trial) returnAfterMonths(m *mt.Machine) {
	m.Kill()
	if r.rejoined[m] { // older certificates would be those that its removal has revoked
		return
	}
	if clustermember.Inspect(m.Dir) != nil || !hasCertificate(m) {
		return
	}
	m.AgeCertificates(pick(r, 10*month, 13*month, 40*month))
	m.ForgetToken()
	r.start(m)
}

func hasCertificate(m *mt.Machine) bool {
	_, err := pki.Load(m.Dir)
	return err == nil
}

// remove removes a machine, which keeps running or boots again later. Only one is removed at a time.
func (r *trial) remove(m *mt.Machine) {
	if len(r.removed) > 0 {
		return
	}
	r.removed[m] = true
	if r.toss() {
		_ = m.Remove()
		return
	}
	m.Kill()
	time.Sleep(10 * time.Second)
	_ = m.Remove()
	time.Sleep(5 * time.Second)
	r.returnAfterMonths(m)
}

func (r *trial) drain(m *mt.Machine) {
	r.drained[m] = true
	_ = m.Drain()
}

func (r *trial) handOver(m *mt.Machine) {
	if r.site.OneAtATime != nil {
		_ = pick(r, r.Machines...).Choose(r.site)
	} else if b := m.Backend(r.site); b != nil {
		b.HandOver()
	}
}

func (r *trial) dialFromLaptop(ctx context.Context, address string) (net.Conn, error) {
	return r.LAN.Dial(ctx, "laptop", address)
}

// joinConcurrently lets several operators join at the same moment. The other faults may make that
// fail, but not for an invalid signature.
func (r *trial) joinConcurrently(*mt.Machine) {
	var configs []controlplane.JoinConfig
	for range 4 {
		token, err := r.Invite(pki.Operator, fmt.Sprint("operator-", r.random.Uint32()))
		if err != nil {
			break
		}
		configs = append(configs, controlplane.JoinConfig{Dir: r.t.TempDir(), Token: testkit.Must(pki.ParseToken(token)), Dial: r.dialFromLaptop})
	}

	ctx, cancel := context.WithTimeout(r.t.Context(), 10*time.Second)
	defer cancel()
	var joins sync.WaitGroup
	for _, config := range configs {
		joins.Go(func() {
			if err := controlplane.Join(ctx, config); err != nil && strings.Contains(err.Error(), "signature") {
				r.t.Errorf("join: %v", err)
			}
		})
	}
	joins.Wait()
}
