package controlplane

import (
	"net"
	"syscall"
	"testing"
	"time"

	"github.com/onelease/onelease/internal/accept"
	"github.com/onelease/onelease/test/testkit"
)

// floodSize returns 1,000, or fewer connections if this process cannot open both ends of that many.
func floodSize(t *testing.T) int {
	var files syscall.Rlimit
	testkit.Check(t, syscall.Getrlimit(syscall.RLIMIT_NOFILE, &files))
	const otherFiles = 128
	size := int(min(1000, (files.Cur-otherFiles)/2))
	if size <= accept.MaxUnauthenticated {
		t.Fatalf("limit of open files = %d, want at least 1,024", files.Cur)
	}
	return size
}

// TestFlood checks that idle connections do not block other clients.
func TestFlood(t *testing.T) {
	size := floodSize(t)
	r := newRig(t)
	r.form(1)
	frontend := r.clientOf(r.join("frontend", "f1"))
	// If idle connections blocked others, every attempt would have to wait for their timeout. A busy
	// machine delays only some attempts that long.
	r.until("a frontend attaches before the idle connections time out", func() bool {
		for i := range size {
			conn, err := net.Dial("tcp", r.nodes[0].Address())
			if err != nil {
				t.Fatalf("connection %d: %v", i, err)
			}
			defer conn.Close()
		}
		began := time.Now()
		conn := testkit.Must(frontend.To(r.nodes[0].Address()))
		defer conn.Close()
		_, _, err := attach(t.Context(), conn.Control, "f1")
		took := time.Since(began)
		t.Logf("attach behind %d silent connections = %v after %v", size, err, took)
		if n := r.nodes[0].port.unauthenticated.Len(); n > accept.MaxUnauthenticated {
			t.Errorf("%d unauthenticated connections are open, want at most %d", n, accept.MaxUnauthenticated)
		}
		return err == nil && took < handshakeTimeout/2
	})
}
