package upprocess

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"strings"
	"testing"

	"github.com/onelease/onelease/backend/trial"
	"github.com/onelease/onelease/i2p/blind"
	"github.com/onelease/onelease/i2p/router/link"
	"github.com/onelease/onelease/machine/revision"
	"github.com/onelease/onelease/machine/rollout"
	"github.com/onelease/onelease/machine/serviceset"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

// startOffline runs the site "shop", and any others, on an Onelease router that never connects.
func startOffline(t *testing.T, others ...string) *Process {
	t.Helper()
	cfg := Default()
	cfg.Dir, cfg.FollowRevisions, cfg.Logger = testkit.SocketDir(t), true, slog.New(slog.DiscardHandler)
	for _, name := range append([]string{"shop"}, others...) {
		cfg.Sites = append(cfg.Sites, SiteConfig{Name: name, Services: []serviceset.Service{{Builtin: "echo"}}})
	}
	router := testkit.SocketDir(t)
	cfg.OwnRouters = []OwnRouter{{Name: "a", Access: filepath.Join(router, "access")}}
	testkit.Must(link.KeepAccess(cfg.OwnRouters[0].Access, link.Unix+filepath.Join(router, "s")))
	p := testkit.Must(Start(cfg))

	result := make(chan error, 1)
	go func() { result <- p.Run(t.Context(), context.Background()) }()
	t.Cleanup(func() { testkit.Check(t, <-result) })
	<-p.running
	return p
}

// install returns a revision with a definition of the named sites.
func install(t *testing.T, definition string, sites ...string) *revision.Installed {
	t.Helper()
	return installParts(t, definition, nil, sites...)
}

func installParts(t *testing.T, definition string, parts []revision.Part, sites ...string) *revision.Installed {
	t.Helper()
	bundle := revision.NewBundle(definition)
	bundle.Parts = parts
	bundle.Sites = sites
	digest, store := testkit.Must(bundle.Seal()), revision.NewStore(t.TempDir())
	testkit.Check(t, store.Fetch(t.Context(), digest, bundle.Send))
	return testkit.Must(store.Install(t.Context(), digest))
}

// TestSitesRestartTogether checks that a site which stops while another is being started gets its new settings too.
func TestSitesRestartTogether(t *testing.T) {
	switches.SkipUnlessSlow(t)
	names := []string{"shop", "a", "b", "c", "d", "e", "f", "g"}
	h := &startOffline(t, names[1:]...).revisions
	for limit := 1; limit <= 10; limit++ {
		var definition strings.Builder
		for _, name := range names {
			fmt.Fprintf(&definition, "[[site]]\nname = %q\nmax-streams = %d\nservice = [{ builtin = 'echo' }]\n", name, limit)
		}
		testkit.Check(t, h.Adopt(t.Context(), install(t, definition.String(), names...), rollout.Terms{Confirms: true}))

		for _, name := range names {
			if got := h.runningSite(name).config().MaxStreams; got != limit {
				t.Fatalf("site %s has max-streams %d after the revision, want %d", name, got, limit)
			}
		}
	}
}

// TestPrivacyWaitsForConfirmation checks that a trial leaves a site public, since no revert could undo privacy.
func TestPrivacyWaitsForConfirmation(t *testing.T) {
	switches.SkipUnlessSlow(t)
	for name, more := range map[string]string{"in place": "", "with a restart": "max-streams = 7,"} {
		t.Run(name, func(t *testing.T) {
			h := &startOffline(t).revisions
			installed := install(t, `site = [{ name = "shop", private = "psk", `+more+` service = [{ builtin = "echo" }] }]`, "shop")

			testkit.Check(t, h.Adopt(t.Context(), installed, rollout.Terms{OnTrial: true}))
			if got := h.authOf(h.runningSite("shop")); got != "" {
				t.Errorf("privacy on trial = %q, want none", got)
			}
			testkit.Check(t, h.Adopt(t.Context(), installed, rollout.Terms{Confirms: true}))
			if got := h.authOf(h.runningSite("shop")); got != blind.PSK {
				t.Errorf("privacy after the confirmation = %q, want psk", got)
			}
		})
	}
}

func TestOneAtATimeEndsOnlyWithDrop(t *testing.T) {
	all := SiteConfig{Name: "shop"}
	one := all
	one.OneAtATime = []string{"m1"}
	planOf := func(prev, next SiteConfig) *rollout.Plan {
		return &rollout.Plan{Trial: rollout.Trial{Machines: []string{"m1"}}, Effects: []rollout.Effects{{Losses: losses(prev, next)}}}
	}

	if planOf(one, all).CheckLosses(nil) == nil {
		t.Error("a plan that ends one-at-a-time is accepted without --drop")
	}
	testkit.Check(t, planOf(one, all).CheckLosses([]string{"one-at-a-time"}))
	testkit.Check(t, planOf(one, one).CheckLosses(nil))
	testkit.Check(t, planOf(all, one).CheckLosses(nil))
}

// TestRemedyNamesWhatItAccepts checks the advice after a refusal, whose text may end with a remark on the plugin's data.
func TestRemedyNamesWhatItAccepts(t *testing.T) {
	const want = "although its page or health check fails, add --drop page"
	for _, cause := range []error{trial.ErrPages, trial.ErrUnhealthy} {
		got := withRemedy(fmt.Errorf("%w; the data was restored", cause))
		if !errors.Is(got, cause) || !strings.HasSuffix(got.Error(), want) {
			t.Errorf("withRemedy(%q) = %q, want it to wrap the cause and end with %q", cause, got, want)
		}
	}
	if got := withRemedy(context.Canceled); got != context.Canceled {
		t.Errorf("withRemedy(%q) = %q, want no advice", context.Canceled, got)
	}
}
