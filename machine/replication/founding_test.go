package replication

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

func TestRefusalsGrow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r refusal
		if r.isInForce() {
			t.Fatal("a machine declines before any failure")
		}

		for _, minutes := range []time.Duration{1, 2, 4, 8, 16, 32, 60, 60} {
			r = r.next(1, errors.New("the disk is full"))
			time.Sleep(minutes*time.Minute - time.Second)
			wasInForce := r.isInForce()
			time.Sleep(time.Second)
			if !wasInForce || r.isInForce() {
				t.Fatalf("refusal lasts for %v, want %v", r.lasts, minutes*time.Minute)
			}
		}
	})
}
