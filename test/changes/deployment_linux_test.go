package changes

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/test/testkit"
)

// A deployment is one machine or a cluster, with the servers and SAM programs beside it.
type deployment struct {
	*world
	t        *testing.T
	ctx      context.Context // canceled by stop
	cancel   context.CancelFunc
	dir      string
	machines []*machine
	keys     map[string]*i2p.Keys // by site
	// friends are on all access lists. They take turns, since a site remembers the tunnels of a visitor that has left.
	friends      []*i2p.Keys
	friendVisits int
	// provided holds the targets and SAM programs that run.
	provided map[string]bool
	// commands receives the operator's commands and their output.
	commands transcript
}

type machine struct {
	name string
	// home is the working directory. A path below ownDir is thus another file on each machine.
	home string
	// ip is a loopback address of its own, so that ports can be fixed.
	ip     string
	log    transcript
	cmd    *exec.Cmd
	exited chan struct{}
}

const ownDir = "/proc/self/cwd"

func machineName(i int) string { return fmt.Sprint("m", i+1) }

func (m *machine) state() string { return filepath.Join(m.home, "state") }

// A transcript is a buffer that is safe for concurrent use.
type transcript struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (t *transcript) Write(p []byte) (int, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.text.Write(p)
}

func (t *transcript) String() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.text.String()
}

// Subnets are counted, so that no two deployments share one. Their start is random, for other processes of this test.
var (
	firstSubnet = rand.IntN(1 << 16)
	subnetsUsed atomic.Int32
)

// nextSubnet returns the first three bytes of a loopback address.
func nextSubnet() string {
	n := firstSubnet + int(subnetsUsed.Add(1))
	return fmt.Sprintf("127.%d.%d.", 2+n/256%250, n%256)
}

// start starts new machines with a definition in their own files. It does not wait until they serve.
func (w *world) start(t *testing.T, machines int, def definition) *deployment {
	dir, err := os.MkdirTemp("", "changes") // t.TempDir is too long for sockets
	testkit.Check(t, err)
	d := &deployment{world: w, t: t, dir: dir, keys: map[string]*i2p.Keys{}, provided: map[string]bool{}}
	d.ctx, d.cancel = context.WithCancel(context.Background())
	t.Cleanup(func() {
		d.stop()
		if t.Failed() {
			d.printLogs()
		}
		os.RemoveAll(dir)
	})

	for range 32 {
		d.friends = append(d.friends, testkit.Keys(t))
	}
	subnet := nextSubnet()
	for i := range machines {
		d.machines = append(d.machines, &machine{name: machineName(i), home: filepath.Join(dir, machineName(i)), ip: subnet + strconv.Itoa(i+1)})
	}
	for i, m := range d.machines {
		if i == 1 {
			d.invite()
		}
		d.configure(m, def)
		d.launch(m)
	}
	return d
}

func (d *deployment) invite() {
	testkit.Within(d.t, settleTimeout, "an invitation", func() bool {
		token, err := d.query(d.machines[0], "cluster", "invite", "--role", "node", "--uses", "2")
		testkit.WriteFile(d.t, filepath.Join(d.dir, "token"), token, 0o600)
		time.Sleep(pollInterval)
		return err == nil
	})
}

// exitMark separates the processes in a machine's log.
const exitMark = "--- the process has exited:"

func (d *deployment) launch(m *machine) {
	args := []string{"up", "--config", filepath.Join(m.home, "up.toml"), "--dir", m.state()}
	if len(d.machines) > 1 {
		args = append(args, "--name", m.name, "--cluster", m.ip+":17660")
	}
	if m != d.machines[0] {
		args = append(args, "--join", filepath.Join(d.dir, "token"))
	}
	// The network's routers run in this process. They stand for other computers, so busy machines must not delay them.
	cmd, exited := exec.Command("nice", append([]string{"-n", "5", d.program}, args...)...), make(chan struct{})
	cmd.Dir, cmd.Stdout, cmd.Stderr = m.home, &m.log, &m.log
	cmd.Env = append(os.Environ(), "TMPDIR="+m.home, "GOMAXPROCS=1", "GOGC=400") // many processes share the processor
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	testkit.Check(d.t, cmd.Start())
	m.cmd, m.exited = cmd, exited
	go func() {
		err := cmd.Wait()
		fmt.Fprintln(&m.log, exitMark, err)
		close(exited)
	}()
	testkit.WriteFile(d.t, filepath.Join(m.home, "pid"), strconv.Itoa(cmd.Process.Pid), 0o600)
}

func (m *machine) kill() {
	if m.cmd != nil {
		m.cmd.Process.Kill()
		<-m.exited
	}
}

// revive starts the machines that have exited, as systemd would, and returns their number.
func (d *deployment) revive() (n int) {
	for _, m := range d.machines {
		select {
		case <-m.exited:
			d.launch(m)
			n++
		default:
		}
	}
	return n
}

func (d *deployment) stop() {
	d.cancel()
	for _, m := range d.machines {
		m.kill()
	}
}

func (d *deployment) printLogs() {
	const maxLines = 150
	d.t.Logf("commands in %s:\n%s", d.dir, &d.commands)
	for _, m := range d.machines {
		lines := strings.SplitAfter(m.log.String(), "\n")
		d.t.Logf("log of %s:\n%s", m.home, strings.Join(lines[max(0, len(lines)-maxLines):], ""))
	}
}

func (d *deployment) command(m *machine, args ...string) *exec.Cmd {
	return exec.CommandContext(d.ctx, d.program, append(args, "--dir", m.state())...)
}

// query runs a command, and returns its standard output.
func (d *deployment) query(m *machine, args ...string) (string, error) {
	out, err := d.command(m, args...).Output()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		err = errors.New(strings.TrimSpace(string(exit.Stderr)))
	}
	return string(out), err
}

// configure writes a machine's own file.
func (d *deployment) configure(m *machine, def definition) {
	own := fmt.Sprintf("follow-revisions = true\nown-router = [{ name = \"a\", network = %q, bandwidth = 8192 }]\n", d.networkFile)
	own += fmt.Sprintf("hops = 1\ntunnels = 2\ndrain-limit = %q\n", d.drainLimit) // longer tunnels would only cost time
	testkit.WriteFile(d.t, filepath.Join(m.home, "up.toml"), own+d.render(def), 0o600)
}

// writeDefinition writes a file for apply, and returns its path.
func (d *deployment) writeDefinition(def definition) string {
	var local []string
	for _, s := range def {
		if s.hasSAM() {
			local = append(local, filepath.Join(ownDir, samFile(s.name)))
		}
	}
	return testkit.WriteFile(d.t, filepath.Join(d.dir, "sites.toml"), "local = "+tomlList(local)+"\n"+d.render(def), 0o600)
}

func tomlList(list []string) string { return strings.ReplaceAll(fmt.Sprintf("%q", list), " ", ", ") }

// render returns a definition as TOML, and provides all that it refers to.
func (d *deployment) render(def definition) string {
	var b strings.Builder
	for _, s := range def {
		if s.name != mainSite {
			fmt.Fprintf(&b, "[[site]]\nname = %q\n", s.name)
		}
		fmt.Fprintf(&b, "keys = %q\n", d.keyFile(s.name))
		// A site would inherit an unset limit from the first one.
		if s.maxStreams != 0 || s.name != mainSite {
			fmt.Fprintf(&b, "max-streams = %d\n", 1000+s.maxStreams)
		}
		if s.oneAtATime != nil {
			fmt.Fprintf(&b, "one-at-a-time = %s\n", tomlList(s.oneAtATime))
		}
		if s.clients != nil {
			fmt.Fprintf(&b, "private = \"psk\"\nclients = %q\n", d.clientsFile(s))
		}
		b.WriteString("service = [\n")
		for _, v := range s.services {
			fmt.Fprintf(&b, "  { %s },\n", d.renderService(s.name, v))
		}
		b.WriteString("]\n")
	}
	return b.String()
}

func (d *deployment) renderService(site string, v service) (text string) {
	if v.name != "" {
		text = fmt.Sprintf("name = %q, ", v.name)
	}
	switch v.kind {
	case plugin:
		return text + fmt.Sprintf("path = %q, unmanaged-data = %t", d.pluginFile(v), v.unmanaged)
	case static:
		index := testkit.WriteFile(d.t, filepath.Join(d.dir, v.text, v.path, "index.html"), v.text, 0o644)
		return text + fmt.Sprintf(`builtin = "site", settings = { port = %d, root = %q }`, v.port, filepath.Dir(index))
	case sam:
		d.provideSAMPrograms(site)
		return text + fmt.Sprintf(`builtin = "sam", settings-file = %q`, filepath.Join(ownDir, samFile(site)))
	}

	var allow []string
	if v.friendsOnly {
		for _, friend := range d.friends {
			allow = append(allow, friend.Destination.Base32())
		}
	}
	const format = `builtin = "proxy", settings = { port = %d, target = "unix:%s", allow = %s }`
	return text + fmt.Sprintf(format, v.port, filepath.Join(ownDir, d.provideTargets(v)), tomlList(allow))
}

func (d *deployment) keyFile(site string) string {
	path := filepath.Join(d.dir, site+".dat")
	if d.keys[site] == nil {
		d.keys[site] = testkit.Keys(d.t)
		testkit.Check(d.t, i2p.WriteKeyFile(path, d.keys[site], i2p.KeyBinary))
	}
	return path
}

func clientKey(name string) string { return i2p.Base64.EncodeToString(fmt.Appendf(nil, "%-32s", name)) }

// clientsFile edits a site's file in place, as an operator would.
func (d *deployment) clientsFile(s site) string {
	var text []byte
	for _, name := range s.clients {
		text = fmt.Appendln(text, name, clientKey(name))
	}
	return testkit.WriteFile(d.t, filepath.Join(d.dir, s.name+".clients"), text, 0o600)
}

// pluginFile returns a version of the program in ./plugin.
func (d *deployment) pluginFile(v service) string {
	path := filepath.Join(d.dir, v.text, v.path)
	if _, err := os.Stat(path); err == nil {
		return path
	}
	script := fmt.Sprintf("#!/bin/sh\nexec %q %d %q %q %t\n", d.plugin, v.port, v.text, v.defect, v.savesAtStop)
	return testkit.WriteFile(d.t, path, script, 0o755)
}

// provideTargets starts a proxy's target on each machine, and returns the name of its socket.
func (d *deployment) provideTargets(v service) string {
	socket := v.text + ".sock"
	if d.provided[socket] {
		return socket
	}
	d.provided[socket] = true
	for _, m := range d.machines {
		status := http.StatusOK
		hasDefect := v.defectOn == "" || v.defectOn == m.name
		if v.defect != "" && hasDefect {
			status = http.StatusInternalServerError
		}
		testkit.Check(d.t, os.MkdirAll(m.home, 0o700))
		d.serve("unix", filepath.Join(m.home, socket), status, v.text)
	}
	return socket
}

const (
	slowPath = "/slow"
	// slowDelay exceeds the minute for which a cluster waits for a live copy.
	slowDelay = 100 * time.Second
)

// serve serves one page until the deployment stops.
func (d *deployment) serve(network, address string, status int, text string) net.Addr {
	ln, err := net.Listen(network, address)
	testkit.Check(d.t, err)
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == slowPath {
			select {
			case <-time.After(slowDelay):
			case <-r.Context().Done():
			}
		}
		w.WriteHeader(status)
		io.WriteString(w, text)
	})}
	go server.Serve(ln)
	context.AfterFunc(d.ctx, func() { server.Close() })
	return ln.Addr()
}

func samFile(site string) string { return "sam-" + site + ".toml" }

// provideSAMPrograms starts a site's SAM program on each machine. It connects whenever it can.
func (d *deployment) provideSAMPrograms(site string) {
	if d.provided[samFile(site)] {
		return
	}
	d.provided[samFile(site)] = true
	keys, port := d.keys[site], 17700+len(d.provided)
	server := d.serve("tcp", "127.0.0.1:0", http.StatusOK, samText(site)).(*net.TCPAddr)
	for _, m := range d.machines {
		bridge := fmt.Sprintf("%s:%d", m.ip, port)
		testkit.WriteFile(d.t, filepath.Join(m.home, samFile(site)), fmt.Sprintf("listen = %q\nudp = \"none\"\n", bridge), 0o600)
		go func() {
			for d.ctx.Err() == nil {
				forward(bridge, keys, server.Port)
				time.Sleep(pollInterval)
			}
		}()
	}
}

// forward has a SAM bridge pass a site's streams to a local port, and returns when the session has closed.
func forward(bridge string, keys *i2p.Keys, port int) {
	var conn net.Conn
	for _, request := range []string{
		"SESSION CREATE STYLE=STREAM ID=page DESTINATION=" + keys.Base64(),
		fmt.Sprintf("STREAM FORWARD ID=page PORT=%d SILENT=true", port),
	} {
		var err error
		conn, err = net.Dial("tcp", bridge)
		if err != nil {
			return
		}
		defer conn.Close()
		if !succeeds(conn, "HELLO VERSION MIN=3.1 MAX=3.3") || !succeeds(conn, request) {
			return
		}
	}
	io.Copy(io.Discard, conn)
}

func succeeds(conn net.Conn, request string) bool {
	fmt.Fprintln(conn, request)
	reply, _ := bufio.NewReader(conn).ReadString('\n')
	return strings.Contains(reply, "RESULT=OK")
}
