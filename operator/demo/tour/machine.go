package tour

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"runtime"
	"strings"

	"github.com/onelease/onelease/internal/unixsock"
	"github.com/onelease/onelease/machine/backendprocess"
	"github.com/onelease/onelease/monitor/admin"
)

// A machine is a directory and two ports, and usually a process of "onelease up --cluster".
type machine struct {
	name                   string
	work                   *workDir
	clusterAddr, adminAddr string
	flags                  []string // to found the cluster, or to join it

	process *os.Process   // nil before start, and after kill
	exited  chan struct{} // closed when that process has exited
}

func (m *machine) dir() string     { return m.work.join(m.name) }
func (m *machine) logFile() string { return m.dir() + ".log" }
func (m *machine) pidFile() string { return m.dir() + ".pid" }

func (m *machine) start() error {
	log, err := os.OpenFile(m.logFile(), os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	defer log.Close()
	cmd := exec.Command(m.work.executable, "up", "--name", m.name, "--dir", m.dir(), "--config", m.work.join(configFile),
		"--cluster", m.clusterAddr, "--admin", m.adminAddr)
	cmd.Args = append(cmd.Args, m.flags...)
	cmd.Env = m.work.environ()
	cmd.SysProcAttr = machineAttributes()
	cmd.Stdout, cmd.Stderr = log, log

	started, exited := make(chan error), make(chan struct{})
	go func() {
		runtime.LockOSThread() // the kernel kills the process when the thread that has started it exits
		started <- cmd.Start()
		_ = cmd.Wait() // the log has the reason
		close(exited)
	}()
	if err := <-started; err != nil {
		return fmt.Errorf("start machine %s: %w", m.name, err)
	}
	m.process = cmd.Process
	m.exited = exited
	return os.WriteFile(m.pidFile(), fmt.Appendln(nil, m.process.Pid), 0o600)
}

// kill ends the process as kill -9 does. Its router and its plugin end with it.
func (m *machine) kill() {
	_ = m.process.Kill() // it may have exited
	<-m.exited
	m.process = nil
	os.Remove(m.pidFile()) // the ID may be given to another process
}

// ask returns a page of the machine's control socket, or a finalError if its process has exited.
func (m *machine) ask(ctx context.Context, path string) ([]byte, error) {
	select {
	case <-m.exited:
		log, _ := os.ReadFile(m.logFile())
		return nil, finalError{fmt.Errorf("machine %s has exited; its log ends with:\n%s", m.name, lastLines(string(log)))}
	default:
	}
	response, err := get(ctx, unixsock.Transport(backendprocess.ControlPath(m.dir())), "localhost"+path)
	if err != nil {
		return nil, fmt.Errorf("machine %s: %w", m.name, err)
	}
	defer response.Body.Close()
	return io.ReadAll(response.Body)
}

func (m *machine) status(ctx context.Context) (*status, error) {
	text, err := m.ask(ctx, "/status.json")
	if err != nil {
		return nil, err
	}
	s := &status{machine: m}
	return s, json.Unmarshal(text, s)
}

// pageLink returns a link that opens the machine's status page.
func (m *machine) pageLink() string {
	token, _ := admin.ReadToken(admin.TokenPath(m.dir())) // without one, the page asks for it
	return admin.Link("http://"+m.adminAddr+"/", token)
}

func lastLines(text string) string {
	const count = 5
	lines := strings.Split(strings.TrimSpace(text), "\n")
	return strings.Join(lines[max(0, len(lines)-count):], "\n")
}
