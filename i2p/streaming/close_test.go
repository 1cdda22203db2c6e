package streaming

import (
	"bytes"
	"crypto/rand"
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/test/testkit"
)

func respondAndClose(ln net.Listener, response []byte) {
	for conn, err := ln.Accept(); err == nil; conn, err = ln.Accept() {
		conn.Write(response)
		conn.Close()
	}
}

// timeToEOF sends a response to a peer of the given kind, and returns the time until that has read its end.
func timeToEOF(t *testing.T, w *wire, kind peerKind, size int, impair func()) time.Duration {
	w.delay = javaOneWay
	dialled, accepted := connect(t, w.add(t, Config{}), w.add(t, Config{}))
	time.Sleep(5 * time.Second)
	accepted.bundle.kind.Store(uint32(kind))
	w.set(impair)

	response := make([]byte, size)
	rand.Read(response)
	start := time.Now()
	testkit.Must(accepted.Write(response))
	accepted.Close()
	got, err := io.ReadAll(dialled)
	if err != nil || !bytes.Equal(got, response) {
		t.Errorf("read %d bytes with error %v, want the %d that were sent", len(got), err, size)
	}
	return time.Since(start)
}

// TestCloseFollowsData checks which peers get the CLOSE without a further round trip.
func TestCloseFollowsData(t *testing.T) {
	for kind, want := range map[peerKind]bool{
		javaPeer: true, pausedJavaPeer: true, oneleasePeer: true,
		unknownPeer: false, i2pdPeer: false, wideI2pdPeer: false,
	} {
		synctest.Test(t, func(t *testing.T) {
			if took := timeToEOF(t, newUniformWire(1), kind, 9000, func() {}); (took < 2*javaOneWay) != want {
				t.Errorf("kind %d read the end after %v, want it within a round trip: %t", kind, took, want)
			}
		})
	}
}

// TestCloseOvertakesData checks that a response is complete although its CLOSE may arrive first, or be lost.
func TestCloseOvertakesData(t *testing.T) {
	for seed := range 100 {
		synctest.Test(t, func(t *testing.T) {
			w := newUniformWire(uint64(seed))
			timeToEOF(t, w, javaPeer, 500*seed, func() {
				w.loss = 0.1
				w.duplicate = 0.05
				w.jitter = javaOneWay
			})
		})
	}
}

// TestDroppedDataIsNoEOF cuts a stream whose peer has sent everything, and has closed its side.
func TestDroppedDataIsNoEOF(t *testing.T) {
	const size = 10_000
	for name, cut := range map[string]func(*Stream){
		"Reset":       func(st *Stream) { st.Reset() },
		"ResetAll":    func(st *Stream) { st.stack.ResetAll() },
		"ResetPeer":   func(st *Stream) { st.stack.ResetPeer(st.remote.Hash) },
		"ResetIdle":   func(st *Stream) { st.stack.GracefulStop().ResetIdle() },
		"Stack.Close": func(st *Stream) { st.stack.Close() },
		"Stack.Close after both sides have closed": func(st *Stream) {
			st.CloseWrite()
			time.Sleep(5 * time.Second)
			st.stack.Close()
		},
	} {
		for _, read := range []int{size / 2, size} {
			synctest.Test(t, func(t *testing.T) {
				w := newUniformWire(1)
				dialled, accepted := connect(t, w.add(t, Config{}), w.add(t, Config{}))
				testkit.Must(dialled.Write(make([]byte, size)))
				dialled.CloseWrite()
				time.Sleep(10 * time.Second)

				testkit.Must(io.ReadFull(accepted, make([]byte, read)))
				cut(accepted)
				for range 2 {
					if _, err := accepted.Read(make([]byte, 1)); err == nil || (err == io.EOF) != (read == size) {
						t.Errorf("%s: Read after %d of %d bytes = %v, want io.EOF only after all", name, read, size, err)
					}
				}
			})
		}
	}
}
