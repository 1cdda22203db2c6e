package stops

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/onelease/onelease/internal/graceful"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

// TestOtherStops has the cases that fit no cell of the table.
func TestOtherStops(t *testing.T) {
	switches.SkipUnlessLong(t)
	w, plugin := newWorld(t), kinds[0]
	program := plugin.build(t)

	var sites sync.WaitGroup // they mostly wait
	for name, test := range map[string]func(*site){
		"a visitor outlasts a stuck handler": (*site).visitDuringBackup,
		"a second signal ends a save":        (*site).interruptSave,
		"a removed site cannot save":         (*site).removeFailingSite,
		"a removed plugin cannot save":       (*site).removeFailingPlugin,
		"clean stops follow a failed save":   (*site).keepWarning,
	} {
		sites.Go(func() { t.Run(name, func(t *testing.T) { test(w.startSite(t, plugin, program)) }) })
	}
	sites.Wait()
}

func (s *site) visitDuringBackup() {
	s.prepare("/stuck")
	var backup sync.WaitGroup
	defer backup.Wait()
	backup.Go(func() { s.backUp() })
	testkit.Until(s.t, "the stop", func() bool { return strings.Contains(s.log(), "stopping plugin") })

	ctx, cancel := context.WithTimeout(s.t.Context(), testkit.HangLimit)
	defer cancel()
	if !s.get(ctx, "/") {
		s.t.Error("a visitor at the beginning of the pause got no page")
	}
}

func (s *site) interruptSave() {
	s.prepare("/slow-save")
	s.terminate()
	testkit.Until(s.t, "the save", func() bool { return strings.Contains(s.log(), "saving") })
	s.terminate()
	<-s.exited
	if !strings.Contains(s.log(), graceful.UncleanMessage) {
		s.t.Errorf("the log lacks %q", graceful.UncleanMessage)
	}

	s.launch()
	if check := s.check("data"); check.OK || !strings.Contains(check.Text, "Onelease exited before") {
		s.t.Errorf("check after the restart = %+v, want a warning of the interrupted stop", check)
	}
}

func (s *site) removeFailingSite() {
	s.terminate()
	<-s.exited
	file, keys := filepath.Join(s.home, "up.toml"), filepath.Join(s.home, "app.dat")
	address := testkit.Keys(s.t)
	testkit.WriteFile(s.t, keys, address.Bytes(), 0o600)
	s.address = address.Destination.Base32()

	const others = "own-router = [{ name = 'a', network = %q }]\nhops = 1\ntunnels = 2\n[[site]]\nname = 'other'\nservice = [{ builtin = 'echo' }]\n"
	const app = "[[site]]\nname = 'app'\nkeys = %q\nservice = [{ name = 'notes', path = %q, unmanaged-data = true }]\n"
	testkit.WriteFile(s.t, file, fmt.Sprintf(others+app, s.network, keys, s.program), 0o600)
	s.home = testkit.SocketDir(s.t)
	s.process = start(s.t, filepath.Join(s.home, "log"), s.onelease, "up", "--dir", s.dir(), "--config", file)
	s.visit("/failed-save")

	testkit.WriteFile(s.t, file, fmt.Sprintf(others, s.network), 0o600)
	s.run("reload")
	s.wantOnlyLogged()
}

func (s *site) removeFailingPlugin() {
	file := filepath.Join(s.home, "up.toml")
	reloadWith := func(old, replacement string) {
		testkit.WriteFile(s.t, file, strings.Replace(string(testkit.Must(os.ReadFile(file))), old, replacement, 1), 0o600)
		s.run("reload")
	}
	reloadWith(`name = "app", `, `name = "app", unmanaged-data = true, `)
	s.visit("/failed-save")

	reloadWith(`service = [{`, `service = [{ builtin = "echo", settings = { port = 7 } }] # `)
	s.wantOnlyLogged()
}

// wantOnlyLogged checks the failed save of a plugin that has been removed.
func (s *site) wantOnlyLogged() {
	s.until("the failed save", func() bool {
		return strings.Contains(s.log(), "cannot save the notes") && strings.Contains(s.check("data").Text, "uses the data")
	})
	s.wantNoWarning("removal", "")
}

func (s *site) keepWarning() {
	s.prepare("/failed-save")
	s.restart()

	s.prepare("/slow-save")
	s.backUp()
	s.restart()
	if check := s.check("data"); check.OK || !strings.Contains(check.Text, "cannot save the notes") {
		s.t.Errorf("check after a backup and a restart = %+v, want a warning of the failed save", check)
	}
}
