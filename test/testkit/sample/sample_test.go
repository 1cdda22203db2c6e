package sample

import (
	"fmt"
	"slices"
	"testing"

	"github.com/onelease/onelease/test/released/releases"
)

// A silentTest keeps these choices out of the release check's report.
type silentTest struct{ testing.TB }

func (silentTest) Logf(string, ...any) {}

func TestReleases(t *testing.T) {
	all := []releases.Release{"0.8", "0.9", "0.10"}
	for full, want := range map[string]string{"": "[0.10]", "1": "[0.8 0.9 0.10]"} {
		t.Setenv("ONELEASE_FULL", full)
		if got := fmt.Sprint(Last(silentTest{t}, all)); got != want {
			t.Errorf("with ONELEASE_FULL=%q, Last = %s, want %s", full, got, want)
		}
	}
}

func TestSeeds(t *testing.T) {
	choose := func(full, seed string) []uint64 {
		t.Setenv("ONELEASE_FULL", full)
		t.Setenv("ONELEASE_SEED", seed)
		return Seeds(silentTest{t}, 0, 0)
	}
	seeds := choose("", "")
	if next := choose("", ""); len(seeds) != 10 || slices.Equal(next, seeds) {
		t.Errorf("seeds of two runs = %v and %v, want ten new ones each", seeds, next)
	}
	if got := choose("", fmt.Sprint(seeds[0])); !slices.Equal(got, seeds) {
		t.Errorf("repeated seeds = %v, want %v", got, seeds)
	}
	if got := choose("1", ""); len(got) != 100 || got[0] != 1 {
		t.Errorf("full set = %v, want 1 to 100", got)
	}
	if got := Seeds(silentTest{t}, 17, 1); !slices.Equal(got, []uint64{17}) {
		t.Errorf("one seed from 17 = %v, want [17]", got)
	}
}
