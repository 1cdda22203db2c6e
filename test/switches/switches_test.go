package switches

import "testing"

func TestSlowAndLong(t *testing.T) {
	for _, test := range []struct {
		list, soak string
		slow, long bool
	}{
		{"", "", false, false},
		{"netns,tools", "", false, false},
		{"slow", "", true, false},
		{"long", "", true, true},
		{"long,", "", true, true}, // as the Makefile sets it
		{"i2pd=newest,long", "", true, true},
		{"all", "", true, true},
		{"", "1", true, true},
	} {
		t.Setenv(Env, test.list)
		t.Setenv("ONELEASE_SOAK", test.soak)
		if slow, long := On(Slow), On(Long); slow != test.slow || long != test.long {
			t.Errorf("with %s=%q and ONELEASE_SOAK=%q, slow, long = %v, %v; want %v, %v", Env, test.list, test.soak, slow, long, test.slow, test.long)
		}
	}
}
