package ledger_test

import (
	"errors"
	"slices"
	"testing"

	"github.com/onelease/onelease/raftstate/ledger"
	"github.com/onelease/onelease/test/testkit"
)

func TestDrainedBackends(t *testing.T) {
	s := ledger.New()
	for _, step := range []struct {
		name    string
		drained bool
		want    []string
	}{
		{"west", true, []string{"west"}},
		{"east", true, []string{"east", "west"}},
		{"east", true, []string{"east", "west"}},
		{"west", false, []string{"east"}},
		{"east", false, nil},
	} {
		next, _, err := s.Apply(1, ledger.DrainBackend(step.name, step.drained))
		testkit.Check(t, err)
		s = testkit.Must(ledger.Decode(testkit.Must(next.Encode())))
		if !slices.Equal(s.DrainedBackends, step.want) {
			t.Errorf("drained backends after %+v = %q", step, s.DrainedBackends)
		}
	}
	old := ledger.DrainBackend("east", true)
	old.Version = ledger.DrainsVersion - 1
	if err := ledger.Validate(old); !errors.Is(err, ledger.ErrInvalid) {
		t.Errorf("a drain in version %d = %v, want ErrInvalid", old.Version, err)
	}
}
