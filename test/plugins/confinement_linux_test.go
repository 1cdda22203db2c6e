package plugins_test

import (
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/backend/plugin"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/test/embedded"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

// TestProgramHidesItsSecrets hosts a plugin as the package's example does, without any setting for its confinement.
func TestProgramHidesItsSecrets(t *testing.T) {
	switches.SkipUnlessConfines(t)
	network := embedded.Start(embedded.Config{Members: 1})
	defer network.Close()

	for name, serve := range map[string]func(onelease.Config, backend.Service) *onelease.Node{
		"Service": func(c onelease.Config, s backend.Service) *onelease.Node {
			c.Service = s
			return testkit.Must(onelease.Start(c))
		},
		"Serve": func(c onelease.Config, s backend.Service) *onelease.Node {
			node := testkit.Must(onelease.Start(c))
			go s.Serve(t.Context(), node)
			return node
		},
	} {
		home, open := t.TempDir(), t.TempDir()
		keyFile := filepath.Join(home, "site.dat")
		testkit.Check(t, i2p.WriteKeyFile(keyFile, testkit.Must(i2p.GenerateKeys()), i2p.KeyBinary))
		config := onelease.Config{
			Keys:    testkit.Must(i2p.ReadKeyFile(keyFile)),
			Dir:     filepath.Join(home, "site"),
			Routers: network.Routers(),
			Logger:  slog.New(slog.DiscardHandler),
		}

		// The script only reports which files it can read, and fails.
		files := []string{keyFile, config.Dir + "/lock", testkit.WriteFile(t, home+"/page", "", 0o600)}
		const script = "#!/bin/sh\ncd '%s'\nfor f in '%s'; do cat \"$f\" >/dev/null && printf y || printf n; done >$$; mv $$ report\n"
		path := testkit.TempFile(t, "prober", fmt.Sprintf(script, open, strings.Join(files, "' '")), 0o700)
		node := serve(config, testkit.Must(plugin.New(plugin.Config{Name: "prober", Path: path})))

		var report []byte
		testkit.Until(t, "the plugin reports", func() bool {
			report, _ = os.ReadFile(open + "/report")
			return len(report) > 0
		})
		if _, err := os.Stat(files[1]); err != nil || string(report) != "nny" {
			t.Errorf("%s: readable among %q = %s (%v), want only the last", name, files, report, err)
		}
		node.Close()
	}
}
