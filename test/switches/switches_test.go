package switches

import "testing"

func TestLongIsOffByDefault(t *testing.T) {
	for _, test := range []struct {
		list, soak string
		want       bool
	}{
		{"", "", false},
		{"netns,tools", "", false},
		{"long", "", true},
		{"long,", "", true}, // as the Makefile sets it
		{"i2pd=newest,long", "", true},
		{"all", "", true},
		{"", "1", true},
	} {
		t.Setenv(Env, test.list)
		t.Setenv("ONELEASE_SOAK", test.soak)
		if got := On(Long); got != test.want {
			t.Errorf("On(Long) with %s=%q and ONELEASE_SOAK=%q is %v, want %v", Env, test.list, test.soak, got, test.want)
		}
	}
}
