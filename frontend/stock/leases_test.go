package stock

import (
	"io"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/i2p"
)

// TestNewVisitorsGetTheLeaseSet checks that a new visitor gets its per-router LeaseSet with the
// first reply, and that a burst of visitors causes few resends.
func TestNewVisitorsGetTheLeaseSet(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k, n := newRouter(Config{}, io.Discard).leases, new(atomic.Int64)
		k.installOnRouter = func(*leaseSet, bool) error { n.Add(1); return nil }
		k.resend() // there is no LeaseSet yet
		time.Sleep(time.Second)
		k.sessionUp()
		perRouter := &leaseSet{parsed: &i2p.LeaseSet2{Expires: time.Now().Add(time.Minute)}}
		if err := k.install(perRouter); err != nil {
			t.Fatal(err)
		}
		k.resend()
		if n := n.Load(); n != 2 {
			t.Errorf("LeaseSet was installed %d times after the first visitor, want 2", n)
		}
		for range 100 {
			k.resend()
		}
		time.Sleep(time.Second)
		if n := n.Load(); n != 3 {
			t.Errorf("LeaseSet was installed %d times after a hundred more visitors, want 3", n)
		}
		if err := k.install(&leaseSet{merged: true, token: fencingToken{Seq: 1}, parsed: perRouter.parsed}); err != nil {
			t.Fatal(err)
		}
		k.resend()
		time.Sleep(time.Second)
		if n := n.Load(); n != 4 {
			t.Error("published LeaseSet was installed again, which delays publishing")
		}
	})
}
