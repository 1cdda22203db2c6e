package upprocess

import (
	"context"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/internal/dirlock"
	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/test/testkit"
)

func TestLeftoversAreRemoved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		stays := map[string]bool{
			"sessions/sessions.1":               false,
			"sites/removed/sessions/sessions.2": false,
			"sites/removed/sessions/used.2.17":  false,
			"sites/removed/destination.dat":     true,
			"sites/moved/sessions/sessions.1":   true, // another process runs there
			"sites/app/sessions/login":          true,
			".new-123":                          false,
			"members/backend-main/.new-456":     false,
			".new-notes":                        true,
		}
		for path := range stays {
			testkit.WriteFile(t, filepath.Join(dir, path), "secret", 0o600)
		}
		defer testkit.Must(dirlock.Lock(filepath.Join(dir, "sites/moved"))).Close()
		p := &Process{cfg: Config{Dir: dir}}

		ctx, cancel := context.WithTimeout(t.Context(), 11*time.Minute)
		defer cancel()
		time.AfterFunc(time.Minute, func() {
			if userfile.Exists(filepath.Join(dir, "sites/removed/sessions")) {
				t.Error("a removed site's sessions remain after the start")
			}
		})
		time.AfterFunc(9*time.Minute, func() { testkit.WriteFile(t, filepath.Join(dir, ".new-789"), "being written", 0o600) })
		stays[".new-789"] = true
		p.removeLeftovers(ctx)
		for path, want := range stays {
			if got := userfile.Exists(filepath.Join(dir, path)); got != want {
				t.Errorf("%s exists = %t, want %t", path, got, want)
			}
		}
	})
}
