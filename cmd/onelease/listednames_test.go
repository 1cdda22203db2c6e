package main

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/onelease/onelease/test/testkit"
)

// TestUnknownMachineIsNotListed begins with a list that has a machine which has yet to join.
func TestUnknownMachineIsNotListed(t *testing.T) {
	skipDeployments(t)
	w := sitesOnOneleaseRouters(t)
	site := func(name, list string) string {
		return fmt.Sprintf("[[site]]\nname = %q\none-at-a-time = %s\nservice = [{ builtin = 'echo' }]\n", name, list)
	}
	app := site("app", "['east', 'west']")
	w.follow(app, "--cluster", testkit.ReserveAddr(t), "--name", "east")
	awaitStatus(t, w.dir, "up is ready")
	const refusal = "lists esat, but the cluster's members are east:"
	wantRefusal := func(args ...string) {
		t.Helper()
		if got := try(t, "", args...); got.code == 0 || !strings.Contains(got.stderr, refusal) {
			t.Errorf("%s = %+v, want the refusal %q", args, got, refusal)
		}
	}

	own := string(testkit.Must(os.ReadFile(w.file)))
	testkit.WriteFile(t, w.file, own+site("blog", "['esat']"), 0o644)
	wantRefusal("reload", "--dir", w.dir)
	testkit.WriteFile(t, w.file, own, 0o644)
	do(t, "reload", "--dir", w.dir)

	for _, definition := range []string{site("app", "['esat', 'east']"), app + site("blog", "['esat']")} {
		wantRefusal(w.applying(definition)...)
		wantRefusal(append(w.applying(definition)[:4], "--dry-run")...)
	}
	do(t, w.applying(app+site("blog", "['east']"))...)
}
