package serviceset

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/backend/trial"
	"github.com/onelease/onelease/internal/tomlconf"
	"github.com/onelease/onelease/test/programs"
	"github.com/onelease/onelease/test/testkit"
)

func idlePlugin(t *testing.T, does string) Service {
	return Service{
		Name:       "app",
		Path:       programs.Build(t, "machine/serviceset/testdata/idle"),
		Env:        tomlconf.Table{"DOES": does},
		StartLimit: backend.Duration(15 * time.Second),
	}
}

// otherPort returns a service without a home page, whose removal no trial refuses.
func otherPort() Service {
	return Service{Name: "echo", Builtin: "echo", Settings: tomlconf.Table{"port": int64(9)}}
}

func TestIdlePluginIsRefused(t *testing.T) {
	s := newTestSite(t)
	s.start(otherPort())
	s.set.AwaitServing(t.Context())

	_, err := s.prepare(Terms{Strict: true}, idlePlugin(t, ""))
	if !errors.Is(err, errIdle) || !strings.Contains(err.Error(), "waiting for the database") {
		t.Errorf("error = %v, want %v with the plugin's output", err, errIdle)
	}
}

func TestIdlePluginFailsItsRehearsal(t *testing.T) {
	s := newTestSite(t)
	s.start(idlePlugin(t, ""))

	if _, err := s.set.Prove(t.Context(), trial.Standard{}, Terms{Strict: true}); !errors.Is(err, errIdle) {
		t.Errorf("error = %v, want %v", err, errIdle)
	}
	if got := s.set.Status()[0].Error; got != errIdle.Error() {
		t.Errorf("error in the status = %q, want %q", got, errIdle)
	}

	// Its next version need be no better.
	next := idlePlugin(t, "")
	next.Env["VERSION"] = "2"
	testkit.Check(t, s.mustPrepare(next).Commit())
}

func TestPluginNeedsNoPortForStreams(t *testing.T) {
	for _, does := range []string{"dial", "look up", "datagrams"} {
		t.Run(does, func(t *testing.T) {
			s := newTestSite(t)
			s.start(otherPort())
			s.set.AwaitServing(t.Context())

			testkit.Check(t, s.mustPrepare(idlePlugin(t, does)).Commit())
			if got := s.set.Status()[0].Error; got != "" {
				t.Errorf("error in the status = %q, want none", got)
			}
		})
	}

	t.Run("dials later, beside another service", func(t *testing.T) {
		s := newTestSite(t)
		s.start(otherPort())
		s.set.AwaitServing(t.Context())

		testkit.Check(t, s.mustPrepare(otherPort(), idlePlugin(t, "")).Commit())
		if got := s.set.Status()[1].Error; got != "" {
			t.Errorf("error in the status = %q, want none", got)
		}
	})
}
