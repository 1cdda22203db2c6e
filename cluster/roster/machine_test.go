package roster

import "testing"

func TestMachineOf(t *testing.T) {
	balancers := []string{"m1", "eu", "eu.west"}
	for node, want := range map[string]string{
		"m1": "m1", "m1.edge": "m1", "m1.a.b": "m1", "m10": "m10", "m10.edge": "m10.edge", "eu.west.edge": "eu.west", "eu.east": "eu",
	} {
		if got := MachineOf(node, balancers); got != want {
			t.Errorf("MachineOf(%q) = %q, want %q", node, got, want)
		}
	}
}
