package sam

import (
	"testing"
	"testing/synctest"
)

// TestHealthOfPorts checks which of a backend and a standby gets a stream to each port.
func TestHealthOfPorts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newNamedServer(t, newFakeRouter(t))
		a := attachBackend(t, s, "a", "")
		attachBackend(t, s, "standby", "STANDBY=true")
		c, id := newCaller(t), uint32(0)
		for _, step := range []struct{ options, port80, port22 string }{
			{"HEALTHY=false", "standby", "standby"},
			{"HEALTHY=false PORTS=22 FAILED_PORTS=80", "standby", "a"},
			{"HEALTHY=false PORTS=0 FAILED_PORTS=22", "a", "standby"},
			{"PORTS=80", "a", "standby"},
			{"PORTS=22,65536", "a", "standby"}, // refused
			{"", "a", "a"},
		} {
			a.send("SESSION WEIGHT VALUE=1 " + step.options + "\n")
			synctest.Wait()
			for port, want := range map[uint16]string{80: step.port80, 22: step.port22} {
				id++
				syn := c.syn(t, id)
				syn.ToPort = port
				if got := receiverOf(s, syn); got != want {
					t.Errorf("with %q, a SYN to port %d went to %q, want %q", step.options, port, got, want)
				}
			}
		}
	})
}
