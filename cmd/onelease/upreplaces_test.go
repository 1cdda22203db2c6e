package main

import (
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/onelease/onelease/i2p/simnet"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

// TestUpReplaces checks that a second process takes over a site on other routers. Existing visitors
// stay with the first process, new visitors reach the second, and both report their state.
func TestUpReplaces(t *testing.T) {
	switches.SkipUnlessLong(t)
	t.Parallel()
	w := newUpWorld(t)
	old, v := w.up(append(w.routers, "--site", page(t, "old"))...)
	w.wantPage(v.Destination, "old")
	before := w.dir

	var routers []string
	for name, roles := range map[string]string{"d": "member", "e": "member", "f": "publisher"} {
		ln, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { ln.Close() })
		router := w.network.NewRouter(simnet.RouterConfig{Name: name, Profile: simnet.I2PD258, NoLoopback: true})
		go func() { _ = router.ServeI2CP(ln) }() // returns when the listener closes
		routers = append(routers, "--router", name+"="+ln.Addr().String()+","+roles)
	}
	w.dir = filepath.Join(testkit.SocketDir(t), "site-2")
	args := append(routers, "--site", page(t, "new"), "--replaces", before)
	next, v2 := w.up(args...)
	if v2.Destination != v.Destination || v2.MadeKeys != "" {
		t.Errorf("second process printed %+v, want the same Destination and no new keys", v2)
	}
	next.awaitLog("replaced site stopped publishing")
	old.awaitLog("site taken over by another process")
	testkit.Until(t, "new visitors reach the second process", func() bool {
		got, err := getAs(w.network.Remote(), v.Destination, "/") // a visitor that arrives too early stays with the first process
		return got == "new" && err == nil
	})
	w.wantPage(v.Destination, "old") // the existing visitor is not moved

	text := do(t, "status", "--dir", before)
	if !strings.Contains(text, "up is ready\n") || !strings.Contains(text, "[+] retired: another process has published the site since ") || strings.Contains(text, "publishers") {
		t.Errorf("status of the first process:\n%s\nwant ready and retired", text)
	}
	if text := do(t, "status", "--dir", w.dir); strings.Contains(text, "retired") || !strings.Contains(text, "[+] leaseset: leases ") {
		t.Errorf("status of the second process:\n%s\nwant a LeaseSet and not retired", text)
	}
	if r := try(t, "", "doctor", "--quick", "--running", "--dir", before); r.code != 0 || !strings.Contains(r.stdout, "another process publishes this site now") {
		t.Errorf("doctor of the first process: exit code %d, want 0 and a note about the takeover:\n%s", r.code, r.stdout)
	}

	// The second process can restart without the first.
	old.stop()
	next.stop()
	if err := os.Remove(filepath.Join(before, "destination.dat")); err != nil {
		t.Fatal(err)
	}
	again, v3 := w.up(args...)
	again.awaitLog("replaced site is not running")
	if v3.Destination != v.Destination {
		t.Errorf("Destination after a restart = %s, want %s", v3.Destination, v.Destination)
	}
	again.stop()
	fails(t, exitUsage, []string{"--replaces", "no such file"}, "", append([]string{"up", "--dir", w.dir}, append(args, "--replaces", "/nowhere")...)...)
	fails(t, exitUsage, []string{"a directory of its own"}, "", append([]string{"up", "--dir", w.dir}, append(args, "--replaces", w.dir)...)...)
	fails(t, exitUsage, []string{"no keys found in that directory", "--keys"}, "", append([]string{"up", "--dir", filepath.Join(t.TempDir(), "x")}, args...)...)
	fails(t, exitUsage, []string{"that site is not"}, "", append([]string{"up", "--dir", filepath.Join(t.TempDir(), "x"), "--keys", keyFile(t)}, append(routers, "--echo", "--replaces", w.dir)...)...)
}
