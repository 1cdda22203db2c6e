package link

import "github.com/onelease/onelease/i2p/router"

// To its clients, a router's edge is a part of the router: it is suspected and lost with the edge, and
// refuses sessions until the edge is back.

// HasEdge reports whether the router runs behind an edge.
func (s *Session) HasEdge() bool { return s.edge }

// HasEdge is like Session.HasEdge.
func (l *Local) HasEdge() bool { return l.router.HasEdge() }

// watchEdge calls suspect whenever the suspicion of a router's edge changes. It returns the reason when the
// edge is lost, or nil when done is closed. If wait is true, it first waits for the edge to connect.
func watchEdge(r *router.Router, done <-chan struct{}, wait bool, suspect func(bool)) error {
	for suspected := false; ; {
		state, changed := r.Availability()
		if wait = wait && state.Err != nil; state.Err != nil && !wait {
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

// followEdge reports the state of the edge to one connection until done is closed. The clients learn the
// reason for a loss when they open their sessions again.
func (s *Server) followEdge(w *wire, done <-chan struct{}) {
	err := watchEdge(s.Router, done, true, func(suspected bool) {
		body := []byte{0}
		if suspected {
			body[0] = 1
		}
		if w.write(frameSuspect, 0, body) != nil {
			w.conn.Close() // the client must not keep a wrong state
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

// setLatest replaces the value in a channel of capacity 1, which must have a single sender at a time.
func setLatest(c chan bool, value bool) {
	select {
	case <-c:
	default:
	}
	c <- value
}
