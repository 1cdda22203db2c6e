package netsim

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router/edgedir"
	"github.com/onelease/onelease/i2p/router/tunnel"
	"github.com/onelease/onelease/test/testkit"
)

// After a change of the edge's public address, each of its connections drops messages until it times
// out, after a random time between these bounds.
const (
	minStaleTime = 10 * time.Second
	maxStaleTime = 40 * time.Second
)

type edgeFaults struct {
	refusing, netDbEmpty bool
	hasWrongClock        bool
	loss                 float64                // on the uplink
	staleUntil           map[i2p.Hash]time.Time // for each connection from before a change of address
	// process holds all messages for the edge, netDBThread its echoes, and local the messages between
	// the edge and its router.
	process, netDBThread, local gate
}

// A gate holds back events while it is shut.
type gate struct {
	shut bool
	held []func()
}

// holdLocked reports whether the gate is shut, and then keeps event until it opens.
func (g *gate) holdLocked(event func()) bool {
	if g.shut {
		g.held = append(g.held, event)
	}
	return g.shut
}

func (e *Edge) change(apply func()) {
	e.peer.n.mu.Lock()
	defer e.peer.n.mu.Unlock()
	apply()
}

func (e *Edge) setShut(g *gate, shut bool) {
	var held []func()
	e.change(func() { held, *g = g.held, gate{shut: shut} })
	for _, event := range held {
		event()
	}
}

// SetPaused suspends or resumes the edge's process. Its connections stay open, and it handles the
// waiting messages when it resumes.
func (e *Edge) SetPaused(paused bool) { e.setShut(&e.process, paused) }

// SetNetDBBusy suspends or resumes only the thread that answers the router's echoes.
func (e *Edge) SetNetDBBusy(busy bool) { e.setShut(&e.netDBThread, busy) }

// SetRouterPaused holds or releases all messages between the edge and its router. Unlike in a paused
// process, the router's timers keep running.
func (e *Edge) SetRouterPaused(paused bool) { e.setShut(&e.local, paused) }

// SetLoss sets the fraction of messages that the edge's uplink drops.
func (e *Edge) SetLoss(loss float64) { e.change(func() { e.loss = loss }) }

// SetClockWrong sets whether the edge's clock is over a minute off. It and its peers then take each other's messages
// for expired. (i2pd 2.59, I2NPProtocol.cpp: I2NPMessage::IsExpired.)
func (e *Edge) SetClockWrong(wrong bool) { e.change(func() { e.hasWrongClock = wrong }) }

// ChangeAddress silently breaks the edge's connections to other routers, as a new public address does.
func (e *Edge) ChangeAddress() {
	e.change(func() {
		e.staleUntil = map[i2p.Hash]time.Time{}
		for peer := range e.lastUsed {
			e.staleUntil[peer] = time.Now().Add(minStaleTime + time.Duration(e.peer.n.rand.Int64N(int64(maxStaleTime-minStaleTime))))
		}
	})
}

// dropsLocked reports whether the uplink drops a message to or from a peer.
func (e *Edge) dropsLocked(peer i2p.Hash) bool {
	if e.hasWrongClock {
		return true
	}
	return time.Now().Before(e.staleUntil[peer]) || (e.loss > 0 && e.peer.n.rand.Float64() < e.loss)
}

// faultLocked describes a fault that keeps messages from passing the edge, or returns "".
func (e *Edge) faultLocked() string {
	switch {
	case e.process.shut:
		return "is paused"
	case e.local.shut:
		return "has a paused router"
	case e.hasWrongClock:
		return "has a wrong clock"
	case e.loss > 0:
		return fmt.Sprintf("loses %.0f %% on its uplink", 100*e.loss)
	}
	return ""
}

// Works reports whether the edge runs, and has none of the faults that a test can give it.
func (e *Edge) Works() bool {
	e.peer.n.mu.Lock()
	defer e.peer.n.mu.Unlock()
	canBuild := !e.refusing && !e.netDbEmpty && !e.netDBThread.shut
	return !e.peer.stopped.Load() && e.faultLocked() == "" && canBuild
}

// Disconnect closes the connection to the router, as i2pd does if it is idle or its queue is full. (i2pd 2.59,
// NTCP2.cpp: HandleTerminationTimer, PostI2NPMessages.)
func (e *Edge) Disconnect() { e.change(e.disconnectLocked) }

func (e *Edge) disconnectLocked() {
	for _, t := range e.peer.n.transports {
		if s := t.sessions[e.peer.hash]; s != nil {
			s.cancel()
		}
	}
}

// Kill ends the edge's process, and with it its tunnels.
func (e *Edge) Kill() {
	var tunnels []*tunnel.Tunnels
	e.change(func() {
		e.peer.stopped.Store(true)
		e.disconnectLocked()
		clear(e.lastUsed)
		tunnels = e.peer.n.removeHopLocked(e.peer)
	})
	closeAll(tunnels)
}

// Start starts a new process after Kill.
func (e *Edge) Start() {
	e.startedAt.Store(new(time.Now()))
	e.peer.stopped.Store(false)
	e.save()
}

// SetFloodfill changes whether the edge's RouterInfo claims that it is a floodfill. The edge must not
// be running.
func (e *Edge) SetFloodfill(floodfill bool) {
	e.change(func() {
		e.peer.caps = strings.TrimSuffix(e.peer.caps, "f")
		if floodfill {
			e.peer.caps += "f"
		}
	})
}

// SetNetDBEmpty deletes the edge's netDb directory, or saves it again.
func (e *Edge) SetNetDBEmpty(empty bool) {
	e.change(func() { e.netDbEmpty, e.netDbSaved = empty, time.Time{} })
	testkit.Check(e.peer.n.t, os.RemoveAll(filepath.Join(e.dir, edgedir.NetDB)))
	e.save()
}
