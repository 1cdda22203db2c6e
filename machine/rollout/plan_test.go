package rollout

import (
	"errors"
	"strings"
	"testing"
)

func TestNewKeysNeedEveryMachine(t *testing.T) {
	present := []Report{{Name: "east"}, {Name: "west"}}
	oneAbsent := []Report{{Name: "east"}, {Name: "west", Unreachable: "no response"}}
	for name, c := range map[string]struct {
		keys      []string
		reports   []Report
		isRefused bool
	}{
		"new keys, one absent":  {[]string{"streams"}, oneAbsent, true},
		"new keys, all present": {[]string{"streams"}, present, false},
		"no new keys":           {nil, oneAbsent, false},
	} {
		p := &Plan{Trial: Trial{Machines: []string{"east"}}, Effects: []Effects{{NewKeys: c.keys}}}
		p.checkAbsent(c.reports)

		err := p.CheckLosses(nil)
		if got := err != nil && strings.Contains(err.Error(), "--drop absent"); got != c.isRefused {
			t.Errorf("%s: CheckLosses = %v, want a refusal: %t", name, err, c.isRefused)
		}
		if err := p.CheckLosses([]string{"absent"}); err != nil {
			t.Errorf("%s: CheckLosses with --drop absent = %v, want nil", name, err)
		}

		advice := p.withUpgradeAdvice(errors.New("west: unknown key"))
		if got, want := strings.Contains(advice.Error(), "upgrade it first"), c.keys != nil; got != want {
			t.Errorf("%s: refusal = %v, want the advice to upgrade: %t", name, advice, want)
		}
	}
}
