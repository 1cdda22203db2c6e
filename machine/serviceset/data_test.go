package serviceset

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/backend/plugindata"
	"github.com/onelease/onelease/internal/tomlconf"
	"github.com/onelease/onelease/test/testkit"
)

func TestLinkedServiceGetsNoVanishedDirectory(t *testing.T) {
	service := backend.ServiceFunc(func(ctx context.Context, _ backend.Node) error {
		_, err := backend.StateDirectory(ctx)
		return err
	})
	set := NewLinked(service, false, t.TempDir(), time.Minute, nil, slog.New(slog.DiscardHandler))
	testkit.Check(t, set.storeOf(plugindata.LinkedName).ExpectData())
	if err := set.units[0].serveLinked(t.Context(), nil); !errors.Is(err, plugindata.ErrVanished) {
		t.Errorf("service without its data = %v, want ErrVanished", err)
	}
}

// idleSet returns a Set that has not started its plugin "a". That has the given variables.
func idleSet(t *testing.T, env tomlconf.Table) (*Set, Service) {
	service := Service{Name: "a", Path: testkit.TempFile(t, "program", "#!/bin/sh\n", 0o755), Env: env}
	set := testkit.Must(New(Config{Services: []Service{service}, Dir: t.TempDir(), Logger: slog.New(slog.DiscardHandler)}))
	t.Cleanup(set.Close)
	testkit.Check(t, os.MkdirAll(set.storeOf("a").Dir(), 0o700))
	return set, service
}

func TestPlanAnnouncesEachPause(t *testing.T) {
	db := testkit.Must(filepath.EvalSymlinks(testkit.TempFile(t, "db", "content", 0o600)))
	for name, c := range map[string]struct {
		env                     tomlconf.Table
		stoppedEmpty, unchanged bool
		want                    string
	}{
		"first release":        {want: "no stop has shown yet"},
		"later release":        {stoppedEmpty: true},
		"unchanged":            {unchanged: true},
		"named file":           {env: tomlconf.Table{"DB": db}, stoppedEmpty: true, want: "the copy includes " + db},
		"unchanged named file": {env: tomlconf.Table{"DB": db}, unchanged: true},
	} {
		set, next := idleSet(t, c.env)
		testkit.Check(t, set.storeOf("a").SetStoppedEmpty(c.stoppedEmpty))
		if !c.unchanged {
			next.Path = testkit.TempFile(t, "program", "#!/bin/sh\nexit\n", 0o755)
		}
		got := strings.Join(testkit.Must(set.PlanReleases([]Service{next})), "\n")
		if !strings.Contains(got, c.want) || (got == "") != (c.want == "") {
			t.Errorf("%s: notes = %q, want %q", name, got, c.want)
		}
	}
}

func TestRenamedPluginSharesNoNamedFile(t *testing.T) {
	set, same := idleSet(t, tomlconf.Table{"DB": testkit.TempFile(t, "db", "content", 0o600)})
	renamed := same
	renamed.Name = "b"
	unrelated := renamed
	unrelated.Env = nil

	if losses := set.DataLosses([]Service{renamed}); len(losses) != 1 || !strings.Contains(losses[0], `name = "a"`) {
		t.Errorf("losses of a new name = %q, want the advice to keep the old one", losses)
	}
	for _, next := range [][]Service{{same}, {unrelated}, nil} {
		if losses := set.DataLosses(next); len(losses) > 0 {
			t.Errorf("losses of a change to %+v = %q, want none", next, losses)
		}
	}
}

func TestLinkedDataLosses(t *testing.T) {
	const linked = "program/data/db"
	app := Service{Path: "/bin/app"}
	for name, c := range map[string]struct {
		files  string
		next   Service
		isLost bool
	}{
		"first plugin":        {files: linked, next: app, isLost: true},
		"same name":           {files: linked, next: Service{Name: "program", Path: "/bin/app"}},
		"built in":            {files: linked, next: Service{Builtin: "echo"}},
		"unmanaged":           {files: linked, next: Service{Path: "/bin/app", UnmanagedData: true}},
		"data was copied":     {files: linked + " app/data/db", next: app},
		"plugin has run":      {files: linked + " app/versions/catalog.toml", next: app},
		"a removed plugin's":  {files: "old/data/db old/versions/catalog.toml", next: app},
		"program had no data": {files: "program/last-stop", next: app},
	} {
		dir := t.TempDir()
		for file := range strings.FieldsSeq(c.files) {
			testkit.WriteFile(t, filepath.Join(plugindata.ServicesDir(dir), file), "", 0o600)
		}
		if losses := LinkedDataLosses(dir, []Service{c.next}); (len(losses) > 0) != c.isLost {
			t.Errorf("%s: losses = %q, want any = %v", name, losses, c.isLost)
		}
	}
}

// TestUnusedDataAsksOnlyForAMissingName has the data of a plugin "notes", as a refused deployment leaves it.
func TestUnusedDataAsksOnlyForAMissingName(t *testing.T) {
	program := testkit.TempFile(t, "program", "#!/bin/sh\n", 0o755)
	for name, test := range map[string]struct {
		service         Service
		warns, asksName bool
	}{
		"no plugin":        {service: Service{Builtin: "echo"}, warns: true},
		"another name":     {service: Service{Name: "notes-2", Path: program}, warns: true, asksName: true},
		"after the advice": {service: Service{Name: "notes", Path: program}},
	} {
		set := testkit.Must(New(Config{Services: []Service{test.service}, Dir: t.TempDir(), Logger: slog.New(slog.DiscardHandler)}))
		t.Cleanup(set.Close)
		store := set.storeOf("notes")
		testkit.WriteFile(t, filepath.Join(store.Data(), "db"), "saved", 0o600)

		got := strings.Join(set.dataWarnings(store), "; ")
		if strings.Contains(got, store.Data()) != test.warns || strings.Contains(got, `name = "notes"`) != test.asksName {
			t.Errorf("%s: warnings = %q; want the data named: %v, and a name asked for: %v", name, got, test.warns, test.asksName)
		}
	}
}
