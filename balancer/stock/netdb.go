package stock

import (
	"time"

	"github.com/onelease/onelease/cluster/controlpb"
)

const (
	// lookupDelay is the time between publishing and the first lookup. On i2pd 2.45.1, a premature
	// lookup makes further lookups fail for up to 40 s.
	lookupDelay = 15 * time.Second
	// lookupRetryDelay is the delay after a failed lookup before the next frontend is asked. A
	// single lookup may fail by chance.
	lookupRetryDelay = 10 * time.Second
	// lookupTimeout is how long a frontend has to answer.
	lookupTimeout = time.Minute
)

// MissesUntilGone is the number of consecutive failed lookups after which the Destination counts as
// missing from the netDB.
const MissesUntilGone = 3

// A netDB holds the results of lookups in the netDB. Planner.mu guards it.
//
//	idle --due--> a frontend is asked --answer, detached or lookupTimeout--> idle
type netDB struct {
	due             time.Time // time of the next lookup, or the deadline for its answer; zero if nothing is published yet
	pendingFrontend string    // the frontend that is doing the lookup; empty while idle
	id              uint64    // ID of the lookup
	lastFrontend    string    // the frontend that answered last
	repliedAt       time.Time // time of that answer; zero if none
	foundAt         time.Time // time of the last successful lookup; zero if none
	found           bool
	errText         string // why the last lookup was not possible
	misses          uint32 // consecutive failed lookups
}

// scheduleLookupLocked plans a lookup for when the new LeaseSet should be in the netDB.
func (p *Planner) scheduleLookupLocked(now time.Time) {
	n := &p.netDB
	if p.cfg.LookEvery > 0 && n.pendingFrontend == "" {
		n.due = later(n.due, now.Add(lookupDelay))
	}
}

// startLookup asks a frontend for a lookup if one is due, and gives up on a frontend that does
// not answer.
func (p *Planner) startLookup(now time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()

	n := &p.netDB
	if n.due.IsZero() || now.Before(n.due) {
		return
	}
	if n.pendingFrontend != "" {
		p.finishLookupLocked(&controlpb.LookReply{Error: "no answer in " + lookupTimeout.String()}, now)
		return
	}

	f := p.nextLookupFrontendLocked()
	if f == nil {
		n.due = now.Add(lookupRetryDelay)
		return
	}

	p.lookups++
	n.id = p.lookups
	n.pendingFrontend = f.name
	n.due = now.Add(lookupTimeout)
	f.sendLocked(&controlpb.BalancerMessage{Kind: &controlpb.BalancerMessage_Look{Look: &controlpb.Look{Id: n.id}}})
}

// nextLookupFrontendLocked returns the next frontend in round-robin order, or nil if no frontend
// has a router. A publisher's router stores the LeaseSet locally, so a publisher is chosen only if
// no other frontend is available.
func (p *Planner) nextLookupFrontendLocked() *frontend {
	eligible := func(f *frontend) bool { return f.attached && f.up && !f.publisher }
	if p.countLocked(eligible) == 0 {
		eligible = func(f *frontend) bool { return f.attached && f.up }
	}
	var first *frontend
	for _, name := range p.namesLocked() {
		switch f := p.frontends[name]; {
		case !eligible(f):
		case name > p.netDB.lastFrontend:
			return f
		case first == nil:
			first = f
		}
	}
	return first
}

// handleLookup handles an answer, unless it belongs to an earlier lookup.
func (p *Planner) handleLookup(f *frontend, reply *controlpb.LookReply) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if n := &p.netDB; n.pendingFrontend == f.name && n.id == reply.GetId() {
		p.finishLookupLocked(reply, p.cfg.Now())
		p.cfg.Wake()
	}
}

func (p *Planner) finishLookupLocked(reply *controlpb.LookReply, now time.Time) {
	n := &p.netDB
	n.lastFrontend = n.pendingFrontend
	n.repliedAt = now
	n.pendingFrontend = ""
	n.found = reply.GetFound()
	n.errText = reply.GetError()
	n.due = now.Add(lookupRetryDelay)

	switch {
	case n.errText != "":
		p.log.Debug("netDB lookup failed", "frontend", n.lastFrontend, "err", n.errText)
	case n.found:
		if n.misses >= MissesUntilGone {
			p.log.Info("Destination found in the netDB again", "frontend", n.lastFrontend)
		}
		n.foundAt = now
		n.misses = 0
		n.due = now.Add(p.cfg.LookEvery)
	default:
		n.misses++
		if n.misses == MissesUntilGone {
			p.log.Warn("Destination missing from the netDB: check that a publisher is connected to its router, and how that router interprets i2cp.dontPublishLeaseSet", "lookups", n.misses)
		}
		if n.misses >= MissesUntilGone {
			n.due = now.Add(p.cfg.LookEvery)
		}
	}
}

// frontendLeft lets another frontend take over the lookup of f, which has detached.
func (n *netDB) frontendLeft(f *frontend, now time.Time) {
	if n.pendingFrontend == f.name {
		n.pendingFrontend = ""
		n.due = now.Add(lookupRetryDelay)
	}
}

// netDBStatusLocked returns the lookup results for a Status, or nil if no lookup has finished yet.
func (p *Planner) netDBStatusLocked() *controlpb.NetDB {
	n := &p.netDB
	if n.repliedAt.IsZero() {
		return nil
	}

	s := &controlpb.NetDB{
		AtMs:   p.issuer.Date(n.repliedAt).UnixMilli(),
		By:     n.lastFrontend,
		Found:  n.found,
		Error:  n.errText,
		Misses: n.misses,
	}
	if !n.foundAt.IsZero() {
		s.FoundMs = p.issuer.Date(n.foundAt).UnixMilli()
	}
	return s
}
