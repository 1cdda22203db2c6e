package plugin

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	goplugin "github.com/hashicorp/go-plugin"
	"google.golang.org/grpc"

	"github.com/onelease/onelease/backend/healthcheck"
	"github.com/onelease/onelease/backend/pluginpb"
	"github.com/onelease/onelease/backend/pluginwire"
	"github.com/onelease/onelease/internal/command"
	"github.com/onelease/onelease/internal/family"
	"github.com/onelease/onelease/internal/tempdir"
)

// An instance is one process of the plugin.
type instance struct {
	s         *Supervisor
	spec      *spec
	log       *slog.Logger
	logs      *logs
	dir       *tempdir.Dir // directory of the instance's sockets
	token     pluginwire.Token
	startTime time.Time
	gate      *gate

	// These are set before the process starts.
	family  family.Family    // it lacks its Group: see processes
	env     []string         // the process's variables, without go-plugin's
	setting *command.Setting // nil unless the spec has a command

	// stopping is canceled once the instance takes no more tools.
	stopping  context.Context
	beginStop context.CancelFunc
	tools     sync.WaitGroup

	client         *goplugin.Client
	conn           *grpc.ClientConn
	control        pluginpb.Plugin_RunClient
	description    atomic.Pointer[pluginpb.Description]
	out            *outbox
	lookups        chan struct{} // semaphore for concurrent lookups
	data           *dataSocket
	takesUpdates   bool
	updated        chan *pluginpb.Updated // holds the latest reply
	traffic        traffic
	unhealthy      atomic.Int32
	checkSentAt    atomic.Pointer[time.Time] // when the oldest unanswered health check was sent, by Supervisor.runTime
	reportedHealth atomic.Pointer[pluginpb.Health]
	monitor        healthcheck.Monitor
	pagesErr       atomic.Pointer[error] // see watchPages
	misuseLoggedAt atomic.Int64          // when a misuse was logged, in Unix seconds

	hasReachedOut              atomic.Bool   // the plugin has dialed, or has looked up a name
	responses                  atomic.Uint64 // requests that the plugin has reported as finished
	suspected, seemsHung, hung atomic.Bool   // see hang.go

	usesDirectory, keepsFiles atomic.Bool // see exitfiles.go

	deadlines      drainDeadlines
	isStopReported atomic.Bool   // see reportStop
	terminated     chan struct{} // see handleTermination

	confinement atomic.Pointer[confinement] // never nil
	lacksData   atomic.Bool                 // see watchFiles
	outdated    chan struct{}               // see watchFiles
	tempDir     *tempdir.Dir                // the process's $TMPDIR
	cacheDir    *tempdir.Dir                // its $XDG_CACHE_HOME

	// ctx is canceled when the process is to be killed or has exited; its cause gives the reason.
	ctx       context.Context
	cancel    context.CancelCauseFunc
	closing   chan struct{} // closed when the control stream has closed
	opened    chan struct{} // signalled when the plugin has opened a port
	done      chan struct{} // closed when the process has exited and err is set
	cleanedUp chan struct{} // closed when the streams have finished too
	err       error         // nil if the service finished normally

	mu        sync.Mutex
	process   *process // nil until the process has started
	state     State
	hasExited bool
	exitFuncs []func() // see atExit
}

// newInstance prepares an instance for spec. The instance holds a reference to spec until it has
// exited.
func (s *Supervisor) newInstance(spec *spec) (*instance, error) {
	dir, err := makeSocketDir(s.cfg.TempDir)
	if err != nil {
		return nil, err
	}
	i := &instance{
		s:          s,
		spec:       spec.use(),
		dir:        dir,
		startTime:  time.Now(),
		gate:       s.newGate(),
		family:     family.New(),
		state:      Starting,
		log:        s.log,
		logs:       &logs{log: s.log, limit: &s.logLimit},
		out:        newOutbox(),
		lookups:    make(chan struct{}, maxLookups),
		updated:    make(chan *pluginpb.Updated, 1),
		outdated:   make(chan struct{}),
		terminated: make(chan struct{}, 1),
		opened:     make(chan struct{}, 1),
		closing:    make(chan struct{}),
		done:       make(chan struct{}),
		cleanedUp:  make(chan struct{}),
	}
	rand.Read(i.token[:])
	i.confinement.Store(new(confinement))
	i.client = i.newClient()
	i.stopping, i.beginStop = context.WithCancel(context.Background())
	i.ctx, i.cancel = context.WithCancelCause(context.Background())
	context.AfterFunc(i.ctx, i.killProcess)
	s.addInstance(i)
	return i, nil
}

// kill kills the process immediately.
func (i *instance) kill(cause error) { i.cancel(cause) }

func (i *instance) killProcess() {
	if p := i.getProcess(); p != nil {
		p.kill()
	}
}

// getProcess returns nil until the process has started.
func (i *instance) getProcess() *process {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.process
}

// processes returns the plugin with all that it has started.
func (i *instance) processes() family.Family {
	if p := i.getProcess(); p != nil {
		return p.family
	}
	return family.Family{}
}

// setProcess records the instance's process once it has started.
func (i *instance) setProcess(p *process) {
	i.mu.Lock()
	i.process = p
	i.mu.Unlock()
	go func() {
		<-p.exited
		i.cancel(errDied)
	}()
	if i.ctx.Err() != nil { // killed meanwhile
		p.kill()
	}
}

func (i *instance) setState(s State) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.state = s
}

func (i *instance) getState() State {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.state
}

// send queues a message for the plugin. It never blocks.
func (i *instance) send(m *pluginpb.ToPlugin) {
	if !i.out.put(m) {
		i.kill(errNotReading)
	}
}

// run serves a ready plugin until it exits.
func (i *instance) run() {
	healthCtx, stop := context.WithCancel(i.ctx)
	go i.data.accept()
	go i.watchHealth(healthCtx)
	go i.watchPages(healthCtx)
	go i.watchProgress(healthCtx)
	go i.watchFiles(healthCtx)
	go i.sendDuty(healthCtx)
	err := i.receive()
	stop()
	if i.getState() == Running { // a drain that begins after this reports nothing
		i.atExit(i.reportDeath)
	}
	close(i.closing)
	i.s.ports.leave(i) // new streams and datagrams go to the next instance
	i.shutDown(err)
}

// shutDown stops the process after its control stream has closed with err.
func (i *instance) shutDown(err error) {
	cause := context.Cause(i.ctx)
	i.stopTools()
	i.stopProcess()
	i.tools.Wait()
	if cause == nil || errors.Is(cause, errDied) {
		cause = i.stopResult(err)
	}
	if i.hung.Load() {
		cause = errNoProgress
	}
	i.err = i.mentionConfinement(cause)
	if i.spec.command != nil && i.getState() == Draining && !i.exitedCleanly() { // a server has no other way to give a reason
		i.err = i.quoteOutput(i.err)
	}
	i.cancel(cause)
	i.log.Log(context.Background(), i.exitLogLevel(), "plugin exited", i.exitAttrs()...)
	i.s.recordExit(i)
	i.markDone()
	go i.cleanUp()
}

// stopProcess asks the process to exit, and kills it if it does not. It then waits for those that the plugin has left.
func (i *instance) stopProcess() {
	p := i.getProcess()
	if p == nil {
		i.client.Kill()
		return
	}

	timer := time.AfterFunc(stopTimeout, p.killProgram)
	defer timer.Stop()

	i.client.Kill()
	p.killProgram()
	<-p.exited
}

// stopTimeout is how long go-plugin's Shutdown may take.
const stopTimeout = 3 * time.Second

// cleanUp lets streams that the plugin has finished deliver their data, and then releases the
// process's resources.
func (i *instance) cleanUp() {
	if i.data != nil {
		i.data.close(i.s.timing.linger)
	}
	i.gate.shut()
	i.removeTempDirs()
	i.spec.release()
	i.s.removeInstance(i)
	close(i.cleanedUp)
}

func (i *instance) exitAttrs() []any {
	attrs := []any{"pid", i.pid(), "status", i.status(), "duration", time.Since(i.startTime).Round(time.Millisecond)}
	if i.err != nil {
		attrs = append(attrs, "err", i.err)
		if last := i.logs.last(); len(last) > 0 {
			attrs = append(attrs, "last_lines", last)
		}
	}
	return attrs
}

// exitedCleanly reports whether the process has exited without a failure.
func (i *instance) exitedCleanly() bool { return i.err == nil || errors.Is(i.err, errStopped) }

func (i *instance) exitLogLevel() slog.Level {
	if i.exitedCleanly() {
		return slog.LevelInfo
	}
	return slog.LevelError
}

func (i *instance) pid() int {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.process == nil {
		return 0
	}
	return i.process.pid()
}

func (i *instance) version() string { return shorten(i.description.Load().GetVersion(), 64) }

// status describes how the process exited, or returns "not started".
func (i *instance) status() string {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.process == nil {
		return "not started"
	}
	return i.process.status()
}

// exitCode returns the exit code of the process, or -1 if it has not started, still runs, or was killed by a signal.
func (i *instance) exitCode() int {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.process == nil {
		return -1
	}
	return i.process.exitCode()
}

// exit returns the Exit for Stats. The process must have exited.
func (i *instance) exit() Exit {
	reason := i.status()
	if i.err != nil {
		reason = fmt.Sprintf("%v (%s)", i.err, reason)
	}
	return Exit{
		At:      time.Now(),
		Reason:  reason,
		Lines:   i.logs.last(),
		Planned: i.exitedCleanly() && i.getState() == Draining,
	}
}

// startLimit returns the StartLimit of the instance's version.
func (i *instance) startLimit() time.Duration { return cmp.Or(i.spec.startLimit, i.s.cfg.StartLimit) }
