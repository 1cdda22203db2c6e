//go:build linux

package wan

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"
)

const (
	// eventLead is how long before an event browsing and downloads begin.
	eventLead = 90 * time.Second
	// surveyLead is how long before an event the victim is chosen.
	surveyLead = 10 * time.Second
	// rebootTime is how long a rebooting machine is off.
	rebootTime = time.Minute
	// isolationTime is how long an isolated machine does not reach the others.
	isolationTime = 45 * time.Second
	// partitionTime outlasts every lease that was published before a partition.
	partitionTime = 12 * time.Minute
)

// A failoverEvent is one event of a trio, and the visits around it:
//
//	restBegan ---- idle visitors' first pages ----> start --- the stop ---> off --- window ---> last arrival
//	                    |--- eventLead: browsing and downloads begin ---|
//
// Only a reboot has a stop. Its machine returns after rebootTime, and that of a power cut when the last visitor has left.
// An isolated machine keeps running, and returns after isolationTime. The window of a partition includes partitionTime.
type failoverEvent struct {
	*trio
	eventKind
	name       string
	number     int // within its trio
	restBegan  time.Time
	start, off *moment
	// noticesBefore has each machine's count of notified visitors before the event.
	noticesBefore []int
}

func (t *trio) newEvent(number int, kind eventKind) *failoverEvent {
	name := fmt.Sprint(t.cluster.name, ".", number)
	return &failoverEvent{trio: t, eventKind: kind, name: name, number: number, restBegan: time.Now(), start: newMoment(), off: newMoment()}
}

// run measures the event. An error leaves all machines running, so the next event can follow.
func (e *failoverEvent) run(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	var visits sync.WaitGroup
	defer visits.Wait()
	defer cancel()
	e.startVisits(ctx, &visits)

	sample, victim, err := e.prepare(ctx)
	if err != nil {
		return fmt.Errorf("%s is skipped: %w", e.name, err)
	}
	e.start.sleepUntil(ctx, 0)
	load := newReport()
	stopWatching := load.watchLoad(e.net)
	sample.Start = time.Now()
	e.announce("%s: %s", e.name, sample.title())
	e.takeAway(victim)
	sample.Off = time.Now()
	e.off.set(sample.Off)

	if e.Action == reboot {
		e.announce("%s: stopped after %.0f s", e.name, sample.stopSeconds())
		visits.Go(func() {
			time.Sleep(rebootTime)
			e.logError(e.powerOn(victim))
		})
	}
	if e.linkDownTime() > 0 {
		visits.Go(func() {
			time.Sleep(e.linkDownTime())
			e.setLinksDown(victim, false)
			e.announce("%s: the link is back", e.name)
		})
	}
	if e.Action == partition {
		e.off.sleepUntil(ctx, partitionTime-time.Minute)
		e.keepMachineStatuses(ctx, "during")
		e.off.sleepUntil(ctx, partitionTime+time.Minute)
		e.keepMachineStatuses(ctx, "after")
	}
	e.off.sleepUntil(ctx, e.window())
	stopWatching()
	sample.Late = float64(load.traffic.Late) / float64(max(1, load.traffic.Packets))
	sample.Load = medianOf(load.loads)
	for i, notices := range e.keepMetrics(ctx, "after") {
		if e.cluster.routers[i] != victim {
			sample.Notified += notices - e.noticesBefore[i]
		}
	}
	visits.Wait()
	e.logError(e.samples.write(failoverSample{Event: &sample}))
	e.announce("%s: finished; %.1f %% of packets late, load average %.1f", e.name, 100*sample.Late, sample.Load)

	if e.Action == powerCut {
		return e.powerOn(victim)
	}
	return nil
}

// prepare lets the idle visitors rest, fixes the event's start, and chooses the victim.
func (e *failoverEvent) prepare(ctx context.Context) (sample eventSample, victim *node, err error) {
	sleep(ctx, *restFlag-eventLead)
	if e.OfOwner && e.Action != reboot {
		if err := e.placeLeader(ctx); err != nil {
			return sample, nil, err
		}
	}
	if e.Action == reboot {
		began := time.Now()
		if _, err := e.command(ctx, e.cluster.server, "status", "--wait-reboot"); err != nil {
			return sample, nil, err
		}
		e.announce("%s: status --wait-reboot returned after %.0f s", e.name, time.Since(began).Seconds())
	}
	e.start.set(time.Now().Add(eventLead))

	e.start.sleepUntil(ctx, -surveyLead)
	sample = eventSample{Name: e.name, eventKind: e.eventKind}
	for _, s := range e.sites {
		status, err := e.keepStatus(ctx, s)
		if err != nil {
			return sample, nil, err
		}
		sample.Leader = status.Leader
		sample.Owners = append(sample.Owners, status.Owner)
	}
	e.noticesBefore = e.keepMetrics(ctx, "before")
	if e.Action == noAction {
		return sample, nil, nil
	}
	i, err := e.chooseVictim(sample.Owners)
	if err != nil {
		return sample, nil, err
	}
	sample.Victim = machineLabel(i)
	return sample, e.cluster.routers[i], nil
}

// placeLeader moves the leadership to the owner of the first site, or away from it, as the event requires.
func (e *failoverEvent) placeLeader(ctx context.Context) error {
	status, err := e.keepStatus(ctx, e.sites[0])
	if err != nil {
		return err
	}
	if ownerLeads := status.Leader == status.Owner; ownerLeads == e.OfLeader {
		return nil
	}

	args := []string{"cluster", "transfer"}
	if e.OfLeader {
		args = append(args, status.Owner)
	}
	_, err = e.command(ctx, e.cluster.server, args...)
	return err
}

// chooseVictim returns the index of a machine, given the owner of each site.
func (e *failoverEvent) chooseVictim(owners []string) (int, error) {
	machines := rand.Perm(len(e.cluster.routers))
	owner := slices.IndexFunc(machines, func(i int) bool { return machineLabel(i) == owners[0] })
	if owner < 0 {
		return 0, fmt.Errorf("the owner of %s is %q, want a machine", e.sites[0].name, owners[0])
	}
	if e.OfOwner {
		return machines[owner], nil
	}
	owned := map[string]int{}
	for _, label := range owners {
		owned[label]++
	}
	return slices.MinFunc(machines, func(a, b int) int { return cmp.Compare(owned[machineLabel(a)], owned[machineLabel(b)]) }), nil
}

// takeAway returns when the victim is off or isolated.
func (e *failoverEvent) takeAway(victim *node) {
	switch e.Action {
	case reboot:
		shutDown(victim)
		powerOff(victim)
	case powerCut:
		powerOff(victim)
	case isolation, partition:
		e.setLinksDown(victim, true)
	}
}

// setLinksDown cuts or repairs the victim's links to the other machines. In a partition it does so for every machine.
func (e *failoverEvent) setLinksDown(victim *node, isDown bool) {
	for _, machine := range e.cluster.routers {
		if machine == victim || e.Action == partition {
			e.setIsolated(machine, isDown)
		}
	}
}

// linkDownTime returns how long links between the machines are down, or 0.
func (e *failoverEvent) linkDownTime() time.Duration {
	switch e.Action {
	case isolation:
		return isolationTime
	case partition:
		return partitionTime
	}
	return 0
}

// window returns how long visitors arrive after the victim is off.
func (e *failoverEvent) window() time.Duration {
	if e.Action == partition {
		return partitionTime + *windowFlag
	}
	return *windowFlag
}

// downloadMoments returns the times after the event's start at which downloads should be open: the start, and the repair of a partition.
func (e *failoverEvent) downloadMoments() []time.Duration {
	if e.Action == partition {
		return []time.Duration{0, partitionTime}
	}
	return []time.Duration{0}
}

// feedTail returns how long the feeds continue after the event's start. They outlast the repair of the links.
func (e *failoverEvent) feedTail() time.Duration { return e.linkDownTime() + downloadTail }

// A moment is a time that visitors can wait for before it is known.
type moment struct {
	known chan struct{} // closed when at is set
	at    time.Time
}

func newMoment() *moment { return &moment{known: make(chan struct{})} }

func (m *moment) set(at time.Time) {
	m.at = at
	close(m.known)
}

// sleepUntil waits until the moment plus offset, and reports false if ctx is canceled first.
func (m *moment) sleepUntil(ctx context.Context, offset time.Duration) bool {
	select {
	case <-ctx.Done():
		return false
	case <-m.known:
		return sleep(ctx, time.Until(m.at.Add(offset)))
	}
}

// hasPassed reports whether the moment plus offset is known, and in the past.
func (m *moment) hasPassed(offset time.Duration) bool {
	select {
	case <-m.known:
		return time.Since(m.at) > offset
	default:
		return false
	}
}
