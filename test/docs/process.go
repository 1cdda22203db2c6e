package docs

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/onelease/onelease/internal/fault"
	"github.com/onelease/onelease/monitor/admin"
)

// longRunning matches commands that run until they are stopped.
var longRunning = regexp.MustCompile(`^onelease (up|simnet|router|balancer|frontend|backend|sam) --|^onelease demo --sam|^onelease status [^#]*--watch|^go run \./examples/(minimal|hello|echo$|site|sam-server|assembly)|^i2pd --`)

// A process is a long-running command.
type process struct {
	command  string
	cmd      *exec.Cmd
	log      string // path of the output file
	exited   chan struct{}
	err      error
	ready    func(context.Context) error
	wasReady bool
	terminal *terminal
}

// start starts a long-running command. Readiness is awaited only before the next short-lived
// command, so consecutive long-running commands start concurrently.
func (r *Runner) start(ctx context.Context, command string, note Note) error {
	log, err := os.CreateTemp("", "log-") // pages may share that directory
	if err != nil {
		return err
	}
	defer log.Close()
	watched, ready := readinessCheck(command, r.Dir, log.Name()+".sock")
	p := &process{command: command, log: log.Name(), ready: ready, exited: make(chan struct{})}
	if ready == nil {
		p.ready = p.hasPrinted
	}
	p.cmd = r.shell(ctx, "exec "+watched) // exec, so that signals reach the command instead of the shell
	p.cmd.Stdout, p.cmd.Stderr = log, log
	p.terminal, err = attachTerminal(p.cmd, note.Typed)
	if err != nil {
		return err
	}
	allowInterrupts()
	if err := p.cmd.Start(); err != nil {
		return err
	}
	r.running = append(r.running, p)
	go func() {
		p.err = p.cmd.Wait()
		p.terminal.close()
		fault.NotifyLogged([]byte(p.output()))
		close(p.exited)
	}()
	return nil
}

// allowInterrupts lets the commands that start from now on receive SIGINT. A test binary that a
// script starts in the background ignores that signal. Children inherit that, but not a handler.
func allowInterrupts() {
	if signal.Ignored(os.Interrupt) {
		signal.Notify(make(chan os.Signal, 1), os.Interrupt)
	}
}

// awaitReady waits until all long-running commands are ready.
func (r *Runner) awaitReady(ctx context.Context) error {
	for _, p := range r.running {
		began := time.Now()
		limited, cancel := context.WithTimeout(ctx, r.timeout())
		err := p.await(limited)
		cancel()
		if err != nil {
			return fmt.Errorf("%s: %w; its log:\n%s", p.command, err, p.output())
		}
		if !p.wasReady {
			r.log("%5.1f s  until ready: %s", time.Since(began).Seconds(), p.command)
		}
		p.wasReady = true
	}
	return nil
}

// await waits until the process is ready. If it was ready before, await only checks that it is
// still running.
func (p *process) await(ctx context.Context) error {
	tick := time.NewTicker(pollInterval)
	defer tick.Stop()
	for {
		select {
		case <-p.exited:
			return fmt.Errorf("process exited: %v", p.err)
		default:
		}
		if p.wasReady {
			return nil
		}
		err := p.ready(ctx)
		if err == nil {
			return nil
		}
		select {
		case <-tick.C:
		case <-p.exited:
		case <-ctx.Done():
			return fmt.Errorf("process did not become ready: %w", err)
		}
	}
}

func (p *process) output() string {
	text, err := os.ReadFile(p.log)
	if err != nil {
		return err.Error()
	}
	return string(text)
}

func (p *process) hasPrinted(context.Context) error {
	if p.output() == "" {
		return errors.New("process has printed nothing")
	}
	return nil
}

// Stop sends SIGINT to the long-running commands that begin with command, and returns an error
// unless they exit with code 0.
func (r *Runner) Stop(command string) error {
	for i := len(r.running) - 1; i >= 0; i-- {
		p := r.running[i]
		if !strings.HasPrefix(p.command, command) {
			continue
		}
		r.running = append(r.running[:i], r.running[i+1:]...)
		if err := p.interrupt(); err != nil {
			return fmt.Errorf("%s: stop: %w; its log:\n%s", p.command, err, p.output())
		}
	}
	return nil
}

func (p *process) interrupt() error {
	signal := syscall.SIGINT
	if strings.HasPrefix(p.command, "i2pd ") {
		signal = syscall.SIGTERM // like a second SIGINT; after the first, i2pd waits for transit tunnels to expire
	}
	if err := syscall.Kill(-p.cmd.Process.Pid, signal); err != nil {
		return err
	}
	select {
	case <-p.exited:
		if strings.HasPrefix(p.command, "go run ") {
			return nil // go run exits with 1 regardless of the program's exit code
		}
		return p.err
	case <-time.After(defaultTimeout):
		return errors.New("process did not exit after SIGINT")
	}
}

// Close kills all long-running commands.
func (r *Runner) Close() {
	for _, p := range r.running {
		_ = syscall.Kill(-p.cmd.Process.Pid, syscall.SIGKILL) // the process may have exited already
		<-p.exited
	}
	r.running = nil
}

var (
	adminFlag = regexp.MustCompile(`--admin (\S+)`)
	listens   = regexp.MustCompile(`--(?:i2cp|http-proxy|sam) (\S+)`)
	role      = regexp.MustCompile(`^onelease (up|router|balancer|frontend|backend|sam)\b`)
)

// readinessCheck returns the command to run, with an admin address added if it supports one, and a
// function that checks readiness at that address or at the ports that the command opens. The
// function is nil if readiness cannot be checked.
func readinessCheck(command, workDir, socket string) (string, func(context.Context) error) {
	if dir, ok := strings.CutPrefix(command, "i2pd --datadir "); ok {
		return command, func(context.Context) error {
			_, err := os.Stat(filepath.Join(inDir(workDir, dir), "router.info"))
			return err
		}
	}
	if !role.MatchString(command) {
		if ports := listens.FindAllStringSubmatch(command, -1); ports != nil && !strings.HasPrefix(command, "onelease status") {
			return command, func(ctx context.Context) error { return checkReachable(ctx, ports[len(ports)-1][1]) }
		}
		return command, nil
	}
	if strings.Contains(command, "network.toml --builtin sam") { // its site is ready only once a program serves it
		return command, func(ctx context.Context) error { return checkReachable(ctx, "127.0.0.1:7656") }
	}
	given := adminFlag.FindStringSubmatch(command)
	if given == nil {
		addr := admin.Unix + socket
		return role.ReplaceAllString(command, "$0 --admin "+addr), func(ctx context.Context) error { return checkReady(ctx, addr) }
	}
	if strings.Contains(command, "--admin-tls-cert") {
		return command, func(ctx context.Context) error { return checkReachable(ctx, given[1]) }
	}
	if !strings.HasPrefix(given[1], admin.Unix) {
		return command, func(ctx context.Context) error { return checkProbe(ctx, given[1]) }
	}
	return command, func(ctx context.Context) error { return checkReady(ctx, given[1]) }
}

// inDir resolves path relative to dir.
func inDir(dir, path string) string {
	if filepath.IsAbs(path) {
		return path
	}
	return filepath.Join(dir, path)
}

// checkReady returns an error unless the node at the admin address addr reports that it is ready.
func checkReady(ctx context.Context, addr string) error {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	report, err := (&admin.Client{Addr: addr}).Report(ctx)
	if err == nil && !report.Ready {
		err = fmt.Errorf("node is not ready: %v", report.Checks)
	}
	return err
}

// checkProbe is like checkReady for a port, where only the probes need no token.
func checkProbe(ctx context.Context, addr string) error {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+addr+"/readyz", nil)
	if err != nil {
		return err
	}

	response, err := (&http.Transport{DisableKeepAlives: true}).RoundTrip(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("node is not ready: %s", response.Status)
	}
	return nil
}

func checkReachable(ctx context.Context, addr string) error {
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
	if err == nil {
		conn.Close()
	}
	return err
}

// kill kills the long-running command with that prefix.
func (r *Runner) kill(command string) error {
	i := slices.IndexFunc(r.running, func(p *process) bool { return strings.HasPrefix(p.command, command) })
	if i < 0 {
		return fmt.Errorf("no running command begins with %q", command)
	}
	pid := r.running[i].cmd.Process.Pid
	r.running = slices.Delete(r.running, i, i+1)
	return syscall.Kill(-pid, syscall.SIGKILL)
}
