package plugin

import (
	"fmt"
	"log/slog"
	"net"
	"os"
	"strings"
	"testing"

	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/logtest"
)

// listenAsTarget returns the variable with which a clientApp connects to a new listener.
func listenAsTarget(t *testing.T, network string) []string {
	address := "127.0.0.1:0"
	if network == "unix" {
		address = testkit.SocketDir(t) + "/s"
	}
	ln := testkit.Must(net.Listen(network, address))
	t.Cleanup(func() { ln.Close() })
	return []string{fmt.Sprintf("TARGET=%s!%s", network, ln.Addr())}
}

const networkKey = "allow-network = true"

func TestNetworkNeedsConsent(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		config   Config
		network  string
		connects bool
	}{
		"default":       {Config{}, "tcp", false},
		"Unix socket":   {Config{}, "unix", true},
		"allow-network": {Config{AllowNetwork: true}, "tcp", true},
		"unconfined":    {Config{Unconfined: true}, "tcp", true},
	} {
		c := test.config
		c.Path = smallProgram(t, "client-lazy")
		c.Env = listenAsTarget(t, test.network)
		r := start(t, c)
		r.node.await(t, webPort).Close()

		if got := r.get("/zone"); got != "UTC +0000" {
			t.Errorf("%s: time zone = %q, want UTC", name, got)
		}
		for range 2 {
			if got := r.get("/connect"); got != fmt.Sprint(test.connects) {
				t.Errorf("%s: the plugin connects = %s, want %v", name, got, test.connects)
			}
		}
		if got := strings.Count(r.logs.String(), networkKey); got > 1 || (got == 0) != test.connects {
			t.Errorf("%s: the log names the key %d times, want that once after a denial, and otherwise never", name, got)
		}
		before, _, hinted := strings.Cut(r.logs.String(), networkKey)
		for _, remedy := range []string{"backend.HTTPClient", "node.DialContext"} {
			if hinted && !strings.Contains(before, remedy) {
				t.Errorf("%s: the log names the key without first naming %s for I2P addresses:\n%s", name, remedy, r.logs.String())
			}
		}
		r.stop()
	}
}

func TestFailureNamesAllowNetwork(t *testing.T) {
	switches.SkipUnlessSlow(t)
	t.Parallel()
	c := Config{Name: "site", Path: smallProgram(t, "client-lazy"), Env: listenAsTarget(t, "tcp"), StartLimit: testkit.HangLimit}
	r := start(t, c, fast)
	r.node.await(t, webPort).Close()
	r.untilRunning()

	for _, version := range []string{"eager", "needy", "unready"} {
		c.Path = smallProgram(t, "client-"+version)
		c.AllowNetwork = false
		if err := r.sup.ReloadFrom(t.Context(), c); strings.Count(fmt.Sprint(err), networkKey) != 1 {
			t.Errorf("%s: refusal = %v, want it to name the key once", version, err)
		}

		c.AllowNetwork = true
		if err := r.sup.ReloadFrom(t.Context(), c); err != nil {
			t.Errorf("%s: release with the key = %v, want none", version, err)
		}
	}
}

func TestOtherFailureDoesNotNameAllowNetwork(t *testing.T) {
	t.Parallel()
	missing := "TARGET=unix!" + testkit.SocketDir(t) + "/missing"
	r := start(t, Config{Path: smallProgram(t, "client-eager"), Env: []string{missing}, MustStart: true})
	err := <-r.done
	// In a container that filters system calls, the kernel may not report denials.
	canTell := strings.Contains(string(testkit.Must(os.ReadFile("/proc/self/status"))), "Seccomp:\t0")
	if err == nil || (canTell && strings.Contains(err.Error(), networkKey)) {
		t.Errorf("Serve = %v, want a failure that does not name the key", err)
	}
}

func TestWithdrawnConsentRestartsThePlugin(t *testing.T) {
	t.Parallel()
	c := Config{Name: "site", Path: smallProgram(t, "client-lazy"), Env: listenAsTarget(t, "tcp"), AllowNetwork: true, StartLimit: testkit.HangLimit}
	r := start(t, c, fast)
	r.node.await(t, webPort).Close()
	r.untilRunning()

	c.AllowNetwork = false
	testkit.Check(t, r.sup.UpdateFrom(t.Context(), c))
	if got := r.get("/connect"); got != "false" {
		t.Errorf("the plugin connects = %s after the update, want false", got)
	}
}

// TestProbeForIPIsNoDeniedNetwork has a runtime that creates a socket while it starts, and needs none.
func TestProbeForIPIsNoDeniedNetwork(t *testing.T) {
	logs := new(logtest.Buffer)
	i := &instance{spec: new(spec), log: slog.New(slog.NewTextHandler(logs, nil)), state: Starting}
	onDenial := i.networkDenialLogger()
	onDenial()
	if logs.String() != "" {
		t.Errorf("log after a probe = %q, want nothing", logs)
	}

	i.state = Running
	onDenial()
	onDenial()
	if count := strings.Count(logs.String(), networkKey); count != 1 {
		t.Errorf("a running plugin's log names the key %d times, want once", count)
	}

	for reason, want := range map[string]bool{"unknown key 'prot'": false, "database: cannot connect": true} {
		if got := mayShowDeniedNetwork(fmt.Errorf("%w: %s", ErrSettings, reason)); got != want {
			t.Errorf("settings refused with %q: blamed on the network = %v, want %v", reason, got, want)
		}
	}
}
