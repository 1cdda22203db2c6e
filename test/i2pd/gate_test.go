package i2pd

import (
	"errors"
	"runtime"
	"strings"
	"testing"

	"github.com/onelease/onelease/test/switches"
)

func TestParseVersion(t *testing.T) {
	got, err := parseVersion("i2pd version 2.45.1 (0.9.57)\nBoost version 1.74.0\n")
	if err != nil || got != "2.45.1" {
		t.Errorf("parseVersion = %q, %v; want 2.45.1", got, err)
	}
	for _, bad := range []string{"", "i2pd version", "bash: i2pd: command not found"} {
		if got, err := parseVersion(bad); err == nil {
			t.Errorf("parseVersion(%q) = %q, want an error", bad, got)
		}
	}
}

func TestFindBinarySaysWhatIsMissing(t *testing.T) {
	t.Setenv(switches.Env, "tools,i2pd=/nowhere/i2pd")
	if _, err := findBinary(); !errors.Is(err, ErrNoBinary) || !strings.Contains(err.Error(), switches.Env) {
		t.Errorf("findBinary with a missing path = %v, want ErrNoBinary mentioning %s", err, switches.Env)
	}
}

// A recordingTB records whether a test would have been skipped or failed. It implements only the
// methods that Require calls.
type recordingTB struct {
	testing.TB
	skipped, failed string
}

func (o *recordingTB) Helper() {}
func (o *recordingTB) Skip(args ...any) {
	o.skipped = args[0].(error).Error()
	runtime.Goexit()
}
func (o *recordingTB) Skipf(string, ...any) {
	o.skipped = "disabled"
	runtime.Goexit()
}
func (o *recordingTB) Fatalf(_ string, args ...any) {
	o.failed = args[len(args)-1].(error).Error()
	runtime.Goexit()
}

func TestRequire(t *testing.T) {
	for _, c := range []struct {
		name, tests string
		want        recordingTB
	}{
		{"disabled", "tools", recordingTB{skipped: "disabled"}},
		{"enabled but missing", "tools,i2pd=/nowhere", recordingTB{failed: ErrNoBinary.Error()}},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Setenv(switches.Env, c.tests)
			got := requireOutcome()
			if !strings.HasPrefix(got.skipped, c.want.skipped) || !strings.HasPrefix(got.failed, c.want.failed) ||
				(got.skipped == "") != (c.want.skipped == "") || (got.failed == "") != (c.want.failed == "") {
				t.Errorf("got skipped %q, failed %q; want prefixes %q, %q", got.skipped, got.failed, c.want.skipped, c.want.failed)
			}
		})
	}
}

func requireOutcome() recordingTB {
	var o recordingTB
	done := make(chan struct{})
	go func() {
		defer close(done)
		Require(&o)
	}()
	<-done
	return o
}

func TestConfigSaysWhatToChange(t *testing.T) {
	for _, c := range []struct {
		cfg  Config
		want string
	}{
		{Config{Floodfills: 4}, "Floodfills"},
		{Config{Routers: 3}, "Floodfills"},
		{Config{Routers: 7, Floodfills: 8}, "Routers"},
		{Config{Routers: maxNumber + 1}, "Routers"},
		{Config{Killable: []int{12}}, "Killable"},
		{Config{Killable: []int{-1}}, "Killable"},
		{Config{Args: map[int][]string{12: nil}}, "Args"},
	} {
		_, err := c.cfg.withDefaults()
		if !errors.Is(err, ErrConfig) || !strings.Contains(err.Error(), c.want) {
			t.Errorf("withDefaults(%+v) = %v, want ErrConfig mentioning %s", c.cfg, err, c.want)
		}
	}
	cfg, err := Config{}.withDefaults()
	if err != nil || cfg.Routers != 12 || cfg.Floodfills != 6 {
		t.Errorf("withDefaults of the zero Config = %+v, %v; want 12 routers and 6 floodfills", cfg, err)
	}
}
