package servers

import (
	"fmt"
	"io"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/onelease/onelease/internal/command"
	"github.com/onelease/onelease/internal/syncs"
	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/test/docs"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/logtest"
)

// nobody runs the programs if the test has root, since Gitea refuses that.
const nobody = 65534

// wrapper stands for sudo. It adds what setup and a terminal would provide.
const wrapper = `#!/bin/sh
case $2 in
apply) shift 2; exec onelease apply --yes --dir "$HOME/machine" "$@" ;;
*) shift 3; exec onelease plugin exec --dir "$HOME/machine" "$@" ;;
esac
`

// A machine is "onelease up" with a private network and a visitor.
type machine struct {
	t          *testing.T
	home, work string
	proxy      string
	browser    *http.Client
	site       string // the URL of the deployed site, without a slash
}

func newMachine(t *testing.T, onelease string) *machine {
	m := &machine{t: t, home: testkit.Must(os.MkdirTemp("", "servers")), proxy: testkit.ReserveAddr(t)}
	t.Cleanup(func() { os.RemoveAll(m.home) })
	if os.Geteuid() == 0 {
		testkit.Check(t, os.Chown(m.home, nobody, nobody))
	}
	m.work = m.home
	m.run("mkdir bin work", nil)
	m.work = filepath.Join(m.home, "work")
	testkit.WriteFile(t, filepath.Join(m.home, "bin/onelease"), string(testkit.Must(os.ReadFile(onelease))), 0o755)
	testkit.WriteFile(t, filepath.Join(m.home, "bin/sudo"), wrapper, 0o755)

	m.browser = &http.Client{
		Transport: &http.Transport{Proxy: http.ProxyURL(&url.URL{Scheme: "http", Host: m.proxy})},
		Jar:       testkit.Must(cookiejar.New(nil)),
		Timeout:   time.Minute,
	}

	m.start("onelease simnet --network ../network.toml --http-proxy " + m.proxy)
	testkit.Until(t, "the network", func() bool { return userfile.Exists(filepath.Join(m.home, "network.toml")) })

	const config = `follow-revisions = true
		own-router = [{ name = "a", network = "network.toml" }]
		hops = 1
		tunnels = 2`
	testkit.WriteFile(t, filepath.Join(m.home, "up.toml"), config, 0o644)
	m.start("onelease up --dir ../machine --config ../up.toml")
	testkit.Until(t, "the machine", func() bool { return userfile.Exists(filepath.Join(m.home, "machine/control.sock")) })
	return m
}

func (m *machine) command(script string) *exec.Cmd {
	cmd := exec.Command("sh", "-ec", script)
	cmd.Dir = m.work
	cmd.Env = []string{"HOME=" + m.home, "PATH=" + m.home + "/bin:" + command.DefaultPath}
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if os.Geteuid() == 0 {
		cmd.SysProcAttr.Credential = &syscall.Credential{Uid: nobody, Gid: nobody}
	}
	return cmd
}

// start runs a program until the test ends.
func (m *machine) start(program string) {
	log := new(logtest.Buffer)
	cmd := m.command("exec " + program)
	cmd.Stdout = log
	cmd.Stderr = log
	testkit.Check(m.t, cmd.Start())

	m.t.Cleanup(func() {
		m.browser.CloseIdleConnections()
		cmd.Process.Signal(syscall.SIGTERM)
		cmd.Wait()
		if m.t.Failed() {
			m.t.Logf("%s:\n%s", program, log)
		}
	})
}

var address = regexp.MustCompile(`[a-z2-7]{52}\.b32\.i2p`)

// run runs a script, which must succeed, and returns its output. It notes the address that apply prints.
func (m *machine) run(script string, input io.Reader) string {
	m.t.Helper()
	cmd := m.command(script)
	cmd.Stdin = input
	output, err := cmd.CombinedOutput()
	if err != nil {
		m.t.Fatalf("%s: %v\n%s", script, err, output)
	}

	if m.site == "" && address.Match(output) {
		m.site = "http://" + string(address.Find(output))
	}
	return string(output)
}

// converse runs a script on a terminal, and gives an answer to each prompt.
func (m *machine) converse(script string, answers []string) string {
	user, program, err := docs.OpenTerminal()
	testkit.Check(m.t, err)
	defer user.Close()

	cmd := m.command(script)
	cmd.Stdin = program
	cmd.Stdout = program
	cmd.Stderr = program
	testkit.Check(m.t, cmd.Start())
	program.Close()

	screen := new(logtest.Buffer)
	closed := make(chan struct{})
	go func() {
		defer close(closed)
		io.Copy(screen, user)
	}()

	for _, answer := range answers {
		prompt, text, _ := strings.Cut(answer, "=")
		testkit.Until(m.t, "the prompt "+prompt, func() bool { return strings.Contains(screen.String(), prompt) || syncs.IsClosed(closed) })
		fmt.Fprintln(user, text)
	}

	if err := cmd.Wait(); err != nil {
		m.t.Fatalf("%s: %v\n%s", script, err, screen)
	}
	return screen.String()
}

// get waits until a page has the status 200, and returns it.
func (m *machine) get(path string) (page string) {
	m.t.Helper()
	testkit.Until(m.t, "the page "+path, func() bool {
		response, err := m.browser.Get(m.site + path)
		if err != nil {
			return false
		}
		page = bodyOf(response)
		return response.StatusCode == http.StatusOK
	})
	return page
}

func (m *machine) post(path string, form url.Values) string {
	return bodyOf(testkit.Must(m.browser.PostForm(m.site+path, form)))
}

func bodyOf(response *http.Response) string {
	defer response.Body.Close()
	body, _ := io.ReadAll(response.Body)
	return string(body)
}

// release restarts a service as a new version would.
func (m *machine) release(service string) {
	m.run("onelease plugin reload --dir ../machine "+service, nil)
}
