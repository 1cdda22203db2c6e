package upprocess

import (
	"os"
	"strings"
	"testing"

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

	edit(name + line + services)
	expect("a start after the advice", h.checkOwnPrivacy(h.config.Load(), nil), "")
	expect("the edit that was advised", h.checkOwnEdits(), "")
}
