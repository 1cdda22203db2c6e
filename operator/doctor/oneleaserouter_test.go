package doctor

import (
	"context"
	"slices"
	"testing"

	"github.com/onelease/onelease/i2p/router"
	"github.com/onelease/onelease/monitor/admin"
)

func TestEveryProblemOfAnEmbeddedRouter(t *testing.T) {
	checks := []admin.Check{{Name: "disk"}, {Name: "service a"}} // these are the site's
	var want []string
	for _, kind := range router.ProblemKinds() {
		checks = append(checks, admin.Check{Name: string(kind) + " a", Advisory: true, Text: "planted"})
		want = append(want, string(kind)+": planted")
	}

	report := inSetup(t, func(s *setup) {
		s.cfg.Status = func(context.Context) ([]admin.Check, error) { return checks, nil }
	})
	var got []string
	for _, r := range report.Results {
		if r.Check == checkOneleaseRouter {
			got = append(got, r.Found)
		}
	}

	slices.Sort(got)
	slices.Sort(want)
	if !slices.Equal(got, want) {
		t.Errorf("results for the router = %q, want %q", got, want)
	}
}
