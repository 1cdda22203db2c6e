package link

import "github.com/onelease/onelease/i2p/router"

// Clients do not distinguish a router from its edge. The router counts as suspected whenever its
// edge does. It is lost once the edge has exited, and refuses sessions until it is connected again.

// HasEdge reports whether the router runs behind an edge.
func (s *Session) HasEdge() bool { return s.hasEdge }

// HasEdge is like Session.HasEdge.
func (l *Local) HasEdge() bool { return l.router.HasEdge() }

// watchEdge calls suspect whenever a router's edge becomes suspected or recovers. It returns the
// cause when the edge is lost, or nil when done is closed. If wait is true, it first waits for the
// edge to connect.
func watchEdge(r *router.Router, done <-chan struct{}, wait bool, suspect func(bool)) error {
	suspected := false
	for {
		state, changed := r.Availability()
		if state.Err == nil {
			wait = false
		} else if !wait {
			return state.Err
		}

		if state.Suspected != suspected {
			suspected = state.Suspected
			suspect(suspected)
		}

		select {
		case <-changed:
		case <-done:
			return nil
		}
	}
}

// followEdge reports the state of the edge on one connection until done is closed. If the edge is
// lost, followEdge closes the connection, and the clients receive the cause when they reopen their
// sessions.
func (s *Server) followEdge(w *wire, done <-chan struct{}) {
	err := watchEdge(s.Router, done, true, func(suspected bool) {
		body := []byte{0}
		if suspected {
			body[0] = 1
		}
		if w.write(frameSuspect, 0, body) != nil {
			w.conn.Close() // otherwise the client would keep a stale state
		}
	})
	if err != nil {
		w.conn.Close()
	}
}

func (l *Local) followEdge() {
	if err := watchEdge(l.router, l.ctx.Done(), false, func(suspected bool) { setLatest(l.suspicions, suspected) }); err != nil {
		l.cancel(err)
	}
}

// setLatest replaces the value in a channel of capacity 1. The channel must have only one sender at
// a time.
func setLatest(c chan bool, value bool) {
	select {
	case <-c:
	default:
	}
	c <- value
}
