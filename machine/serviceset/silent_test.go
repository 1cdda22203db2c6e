package serviceset

import (
	"testing"
	"time"

	"github.com/onelease/onelease/backend/plugin"
)

func TestOnlyLastingSilenceIsReported(t *testing.T) {
	longAgo, soon := time.Now().Add(-time.Hour), time.Now().Add(time.Hour)
	for name, c := range map[string]struct {
		instance plugin.InstanceStats
		want     bool
	}{
		"an ordinary server":          {plugin.InstanceStats{Since: longAgo}, true},
		"a plugin that migrates":      {plugin.InstanceStats{Since: longAgo, Answered: true}, false},
		"a program that has just run": {plugin.InstanceStats{Since: soon}, false},
	} {
		if got := isSilent(c.instance); got != c.want {
			t.Errorf("%s: isSilent = %v, want %v", name, got, c.want)
		}
	}
}
