package main

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"

	"github.com/onelease/onelease/machine/revision"
	"github.com/onelease/onelease/machine/rollout"
	"github.com/onelease/onelease/test/testkit"
)

// onlineServer returns the URL of a new server on this machine, whose page is "online".
func onlineServer(t *testing.T) string {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, "online") }))
	t.Cleanup(server.Close)
	return server.URL
}

// fetchingPlugin returns a plugin that fetches its page from an onlineServer at its start. If that fails, it runs a command.
func fetchingPlugin(t *testing.T, otherwise string) string {
	return scriptPlugin(t, "notes", fmt.Sprintf("curl -s %s >index.html || %s", onlineServer(t), otherwise))
}

// storeOldRevision makes a notesSite the first revision of w's directory, as 0.12 would have stored it.
func (w *sitesWorld) storeOldRevision(definition, program string) {
	part := revision.Part{Key: "site app: service notes: path", Source: program, Kind: revision.Program}
	bundle := revision.NewBundle(definition)
	testkit.Check(w.t, bundle.AddFile(&part, program))
	bundle.Parts = []revision.Part{part}
	bundle.Sites = []string{"app"}
	bundle.Alone = true

	digest := testkit.Must(bundle.Seal())
	testkit.Check(w.t, os.MkdirAll(w.dir, 0o700))
	testkit.Check(w.t, revision.NewStore(rollout.Dir(w.dir)).Fetch(w.t.Context(), digest, bundle.Send))
	testkit.Check(w.t, rollout.Seed(w.dir, rollout.Revision{Number: 1, Digest: digest}))
}

func TestApplyNamesAllowNetwork(t *testing.T) {
	skipDeployments(t)
	w, program := sitesOnStockRouters(t), fetchingPlugin(t, "exit 1")
	w.follow("")
	awaitStatus(t, w.dir, "no site to serve yet")

	failsAfterPlan(t, exitFailed, "add allow-network = true to its service", w.applying(w.notesSite(program, "")))

	// This one starts, but its page fails.
	proxy := fmt.Sprintf("[[site]]\nname = 'app'\n[[site.service]]\npath = %q\nsettings = { target = %q }\n", sitePlugin(t, proxyVersion), onlineServer(t))
	failsAfterPlan(t, exitFailed, "add allow-network = true to its service", w.applying(proxy))

	do(t, w.applying(w.notesSite(program, "allow-network = true"))...)
	w.awaitPage("app", "", "online")

	builtin := "[[site]]\nname = 'app'\nservice = [{ builtin = 'echo', allow-network = true }]\n"
	fails(t, exitUsage, []string{"allow-network applies only to plugins"}, "", w.applying(builtin)...)
}

// TestOldRevisionKeepsTheNetwork takes such a revision through a backup, the next apply and a rollback.
func TestOldRevisionKeepsTheNetwork(t *testing.T) {
	skipDeployments(t)
	const loses, keeps = "service notes loses the network", "service notes has the network without allow-network"
	w, program := sitesOnStockRouters(t), fetchingPlugin(t, "printf offline >index.html")
	definition := w.notesSite(program, "")
	w.storeOldRevision(definition, program)
	w.follow("")
	w.awaitPage("app", "", "online")

	backup := t.TempDir() + "/backup"
	do(t, encrypted(t, "backup", backup, "--dir", w.dir)...)
	w.process.stop()
	testkit.Check(t, os.RemoveAll(w.dir))
	do(t, encrypted(t, "restore", backup, "--dir", w.dir)...)
	w.follow("")
	w.dial = w.network.Remote().DialContext // an earlier visitor has the lost process's LeaseSet
	w.awaitPage("app", "", "online")

	wantInOutput(t, do(t, w.applying(definition)...), loses, "add allow-network = true")
	w.awaitPage("app", "", "offline")
	if plan := do(t, w.applying(definition)...); !strings.Contains(plan, "Nothing to change") || strings.Contains(plan, "network") {
		t.Errorf("plan of the same definition = %s\nwant no change, and no note on the network", plan)
	}

	wantInOutput(t, do(t, "apply", "--rollback", "--dir", w.dir, "--yes"), keeps)
	w.awaitPage("app", "", "online")

	pid := func() int { return w.site("app").Backend.Services[0].Instances[0].PID }
	before := pid()
	plan := do(t, w.applying(w.notesSite(program, "allow-network = true"))...)
	if strings.Contains(plan, loses) || strings.Contains(plan, keeps) || pid() != before {
		t.Errorf("plan with the key = %s\nwant no note on the network, and the same process; it is %d, and was %d", plan, pid(), before)
	}
}

func TestSimnetNamesAllowNetwork(t *testing.T) {
	skipDeployments(t)
	args := []string{"simnet", "--plugin", fetchingPlugin(t, "exit 1"), "--settings", cwdSettings(t), "--http-proxy", testkit.ReserveAddr(t)}
	output, err := program(t, args...).CombinedOutput()
	if err == nil {
		t.Errorf("simnet succeeds with a plugin that needs the network:\n%s", output)
	}
	_, failure, _ := strings.Cut(string(output), "onelease: ")
	wantInOutput(t, failure, "allow-network = true", "--allow-network")

	startSimnet(t, append(args, "--allow-network")...).stop()
}

// cwdSettings returns a file with which a scriptPlugin serves its state directory.
func cwdSettings(t *testing.T) string {
	return testkit.TempFile(t, "settings.toml", "root = '/proc/self/cwd'", 0o644)
}

// startSimnet returns a command "simnet --plugin" once it serves. Its log includes its output.
func startSimnet(t *testing.T, args ...string) *process {
	cmd := program(t, args...)
	simnet := &process{t: t}
	cmd.Stdout = simnet
	simnet.cmd = startCommand(t, cmd).cmd
	simnet.awaitLog("http://plugin.i2p/")
	return simnet
}

func TestConfinementFlagsNeedAPlugin(t *testing.T) {
	t.Parallel()
	for _, flag := range []string{"--allow-network", "--unconfined"} {
		for _, args := range [][]string{{"up", "--echo"}, {"backend", "--builtin", "echo"}, {"demo"}, {"simnet", "--network", "file"}} {
			fails(t, exitUsage, []string{flag + " requires --plugin"}, "", append(args, flag)...)
		}
	}
}
