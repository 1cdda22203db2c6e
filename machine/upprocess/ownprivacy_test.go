package upprocess

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/machine/revision"
	"github.com/onelease/onelease/machine/rollout"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

// TestOwnFileMustBePrivateToo checks what a machine would serve after the loss of its directory.
func TestOwnFileMustBePrivateToo(t *testing.T) {
	switches.SkipUnlessSlow(t)
	const (
		name     = "[[site]]\nname = \"shop\"\n"
		line     = "private = \"psk\"\n"
		services = "service = [{ builtin = 'echo' }]\n"
		advice   = `set private = "psk" below name = "shop" in `
	)
	p := startOffline(t)
	h := &p.revisions
	public := install(t, name+services, "shop")
	private := install(t, name+line+services, "shop")
	expect := func(what string, err error, want string) {
		t.Helper()
		if (err == nil) != (want == "") || (err != nil && !strings.Contains(err.Error(), want)) {
			t.Errorf("%s: error = %v, want %q", what, err, want)
		}
	}

	_, err := h.Check(t.Context(), private, true)
	expect("only flags", err, "--private psk")

	p.cfg.File = testkit.TempFile(t, "up.toml", name+services, 0o644)
	h.flagSites = h.findFlagSites()
	edit := func(text string) { testkit.WriteFile(t, p.cfg.File, text, 0o644) }
	_, err = h.Check(t.Context(), public, true)
	expect("a public site", err, "")
	_, err = h.Check(t.Context(), private, true)
	expect("a public file", err, advice)

	edit(name + "private = 'address'\n" + services)
	_, err = h.Check(t.Context(), private, true)
	expect("a file without clients", err, advice)

	edit(name)
	_, err = h.Check(t.Context(), private, true)
	expect("a file without services", err, "")

	edit(name + line + services)
	_, err = h.Check(t.Context(), private, true)
	expect("after the advice", err, "")

	// As 0.13 did, or a machine that has missed the deployment.
	edit(name + services)
	testkit.Check(t, os.MkdirAll(rollout.Dir(p.cfg.Dir), 0o700)) // for the record of the file
	testkit.Check(t, h.Adopt(t.Context(), private, rollout.Terms{Confirms: true}))
	expect("a start", h.checkOwnPrivacy(h.config.Load(), nil), advice)
	expect("a reload", p.Reload(t.Context(), p.cfg), advice)
	_, err = h.Check(t.Context(), public, true)
	expect("a revision that omits the setting", err, advice)
	_, err = h.Check(t.Context(), nil, true)
	expect("a return to the file", err, advice)

	h.exposed.Store(new(h.exposures(h.config.Load(), nil))) // as the status shows it
	_, err = h.Check(t.Context(), private, true)
	expect("a revision beside the warning", err, "")
	_, err = h.Check(t.Context(), nil, true)
	expect("a return to the file beside the warning", err, advice)
	h.exposed.Store(nil)

	edit(name + line + services)
	expect("a start after the advice", h.checkOwnPrivacy(h.config.Load(), nil), "")
	expect("the edit that was advised", h.checkOwnEdits(), "")
}

// TestReturningSiteMustStayPrivate adds a removed site again, under another name, and with a copy of its keys that has no mark.
func TestReturningSiteMustStayPrivate(t *testing.T) {
	switches.SkipUnlessSlow(t)
	p := startOffline(t)
	h := &p.revisions
	keys := testkit.Keys(t)
	define := func(name, line string) *revision.Installed {
		path := filepath.Join(t.TempDir(), "site.dat")
		testkit.Check(t, i2p.WriteKeyFile(path, keys, i2p.KeyBinary))
		definition := fmt.Sprintf("[[site]]\nname = %q\nkeys = 'site.dat'\n%s\nservice = [{ builtin = 'echo' }]", name, line)
		return installParts(t, definition, []revision.Part{{Key: "site " + name + ": keys", Kind: revision.Local, Text: path}}, name)
	}

	testkit.Check(t, h.Adopt(t.Context(), define("blog", "private = 'address'"), rollout.Terms{Confirms: true}))
	testkit.Check(t, h.Adopt(t.Context(), install(t, "[[site]]\nname = 'other'\nservice = [{ builtin = 'echo' }]", "blog", "other"), rollout.Terms{Confirms: true}))

	for line, refusals := range map[string]int{"": 1, "private = 'address'": 0} {
		effects, err := h.Check(t.Context(), define("journal", line), true)
		if err != nil || len(effects.Refusals) != refusals {
			t.Errorf("with %q: refusals = %q, error = %v; want %d", line, effects.Refusals, err, refusals)
		}
	}
}
