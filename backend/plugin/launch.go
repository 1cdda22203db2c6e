package plugin

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"strings"
	"syscall"
	"time"
	"unicode/utf8"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/backend/plugindata"
	"github.com/onelease/onelease/backend/pluginpb"
	"github.com/onelease/onelease/internal/plaintext"
	"github.com/onelease/onelease/internal/retry"
	"github.com/onelease/onelease/internal/tempdir"
	"github.com/onelease/onelease/internal/userfile"
)

// launchOnData is like launch, but does not first restore the data.
func (s *Supervisor) launchOnData(ctx context.Context, spec *spec) (*instance, error) {
	if err := spec.renewCopy(s.cfg.TempDir); err != nil {
		return nil, fmt.Errorf("copy the plugin's program again: %w", err)
	}
	if err := s.installCommand(spec); err != nil {
		return nil, err
	}

	i, err := s.newInstance(spec)
	if err != nil {
		return nil, err
	}
	if err := i.startWithin(ctx, i.startService); err != nil {
		i.discard(err)
		return nil, err
	}

	go i.run()
	if spec.command != nil {
		if err := i.awaitServer(ctx); err != nil {
			return nil, err
		}
	}

	i.log.Info("plugin ready", "pid", i.pid(), "version", i.version(), "sha256", spec.sum, "confined", i.isConfined(),
		"network", spec.hasNetwork(), "duration", time.Since(i.startTime).Round(time.Millisecond))
	return i, nil
}

// startWithin starts the process and then calls setup. Both steps together must finish within
// Config.StartLimit.
func (i *instance) startWithin(ctx context.Context, setup func() error) error {
	timer := time.AfterFunc(i.startLimit(), func() { i.kill(ErrStartLimit) })
	defer timer.Stop()
	defer context.AfterFunc(ctx, func() { i.kill(errStopped) })()
	err := i.start()
	if err == nil {
		err = setup()
	}
	if err != nil && !namesItsCause(err) {
		i.awaitExitBriefly() // err may be the first sign that the process is exiting
	}
	if cause := context.Cause(i.ctx); cause != nil {
		err = i.earlyExitError(cause, err)
	}
	if err != nil {
		err = fmt.Errorf("start plugin %s: %w", i.s.cfg.Name, err)
	}
	return i.mentionConfinement(err)
}

// awaitExitBriefly waits for the process to exit. On a busy machine, that is reported well after its connections have ended.
func (i *instance) awaitExitBriefly() {
	retry.Sleep(i.ctx, 2*time.Second)
}

// namesItsCause reports whether an error of a start says more than the process's exit would.
func namesItsCause(err error) bool {
	return errors.Is(err, ErrNotPlugin) || errors.Is(err, ErrVersion) || errors.Is(err, ErrSettings) || errors.Is(err, errViolation)
}

func (i *instance) earlyExitError(cause, err error) error {
	switch {
	case errors.Is(cause, ErrStartLimit) && i.description.Load() == nil:
		return fmt.Errorf("%s has not answered as a plugin within %v: it must call backend.Serve, or start-limit is too short: %w", i.spec.path, i.startLimit(), ErrStartLimit)
	case errors.Is(cause, ErrStartLimit):
		return fmt.Errorf("%s was not ready within %v: the program hangs at startup, or start-limit is too short: %w", i.spec.path, i.startLimit(), ErrStartLimit)
	case !errors.Is(cause, errDied):
		return cause
	case namesItsCause(err):
		return err
	}
	return i.exitedEarly()
}

func (i *instance) exitedEarly() error {
	return fmt.Errorf("%s exited before it was ready: %s; last log lines: %q", i.spec.path, i.status(), i.logs.last())
}

// discard stops an instance that did not become ready, or was only started to describe itself.
func (i *instance) discard(err error) {
	i.kill(errStopped)
	i.stopProcess()
	i.err = err
	if !errors.Is(err, errStopped) {
		i.s.recordExit(i)
	}
	i.markDone()
	i.cleanUp()
}

// start starts the process and connects to it.
func (i *instance) start() error {
	if _, err := i.client.Start(); err != nil {
		return i.startError(err)
	}
	client, err := i.client.Client()
	if err != nil {
		return err
	}
	conn, err := client.Dispense("service")
	if err != nil {
		return err
	}
	i.conn = conn.(*grpc.ClientConn)
	return nil
}

// startError translates go-plugin's errors. Its handshake errors are plain strings.
func (i *instance) startError(err error) error {
	path := i.spec.path
	switch {
	case errors.Is(err, syscall.ENOEXEC):
		return fmt.Errorf("%s is not a program for this machine, nor a script that begins with #!: %w", path, ErrNotPlugin)
	case errors.Is(err, fs.ErrPermission), errors.Is(err, fs.ErrNotExist):
		return fmt.Errorf("%s cannot be executed: %w: %w", path, err, ErrNotPlugin)
	case errors.Is(err, errViolation):
		return fmt.Errorf("%s: %w", path, err)
	case errors.Is(err, ErrChecksum), i.pid() == 0:
		return err
	case strings.HasPrefix(err.Error(), "incompatible"):
		return fmt.Errorf("%s: %s: build it with a compatible version of Onelease: %w", path, shorten(err.Error(), 200), ErrVersion)
	}
	i.awaitExitBriefly()
	if i.exitCode() > 0 { // it may well be a plugin
		return userfile.Mark(i.exitedEarly(), ErrNotPlugin)
	}
	if last := i.logs.last(); len(last) > 0 {
		path += fmt.Sprintf(" logged %q", last[len(last)-1])
	}
	return fmt.Errorf("%s: %s: the program must print a plugin handshake as its first line, as backend.Serve does: %w", path, shorten(err.Error(), 300), ErrNotPlugin)
}

// maxDescribedName limits the name and the version in a plugin's description, in bytes.
const maxDescribedName = 200

// describe requests the plugin's description.
func (i *instance) describe() error {
	d, err := pluginpb.NewPluginClient(i.conn).Describe(i.ctx, &pluginpb.DescribeRequest{})
	if err != nil {
		return fmt.Errorf("%s does not describe itself: %s", i.spec.path, shorten(status.Convert(err).Message(), 300))
	}

	d.Name = shorten(d.GetName(), maxDescribedName)
	d.Version = shorten(d.GetVersion(), maxDescribedName)
	d.Settings = plaintext.Truncate(d.GetSettings(), maxSettings)
	i.description.Store(d)
	return nil
}

// startService requests the plugin's description, and starts its service.
func (i *instance) startService() (err error) {
	if err := i.describe(); err != nil {
		return err
	}
	i.data, err = i.listenData()
	if err != nil {
		return err
	}
	if !utf8.ValidString(i.data.path) {
		return fmt.Errorf("socket %q: a plugin needs a path in UTF-8: set TMPDIR to another directory", i.data.path)
	}
	i.control, err = pluginpb.NewPluginClient(i.conn).Run(i.runContext())
	if err != nil {
		return err
	}
	go i.out.send(i.control, i.ctx.Done())
	i.send(i.startMessage())
	first, err := i.control.Recv()
	switch {
	case status.Code(err) == codes.InvalidArgument:
		return fmt.Errorf("%w: %s", ErrSettings, shorten(status.Convert(err).Message(), 500))
	case err == io.EOF:
		return fmt.Errorf("service returned before it was ready: %w", errViolation)
	case err != nil:
		return errors.New(shorten(status.Convert(err).Message(), 500))
	case first.GetReady() == nil:
		return fmt.Errorf("first message is not Ready: %w", errViolation)
	}
	i.takesUpdates = first.GetReady().GetTakesUpdates()
	return nil
}

func (i *instance) startMessage() *pluginpb.ToPlugin {
	return &pluginpb.ToPlugin{Message: &pluginpb.ToPlugin_Start{Start: &pluginpb.Start{
		Destination: i.s.node.Destination().Bytes(),
		DataSocket:  i.data.path,
		Token:       i.token[:],
		Duty:        i.duty(),
		Settings:    i.spec.settings,
		Name:        i.s.cfg.Name,
		Failover:    backend.HasFailover(i.s.node),
		Debug:       i.log.Enabled(context.Background(), slog.LevelDebug),
	}}}
}

// Describe starts the plugin of a Config, requests its description, and stops it. It returns the
// same errors as a failed start.
func Describe(ctx context.Context, c Config) (*pluginpb.Description, error) {
	s, err := New(c)
	if err != nil {
		return nil, err
	}
	return s.describe(ctx)
}

func (s *Supervisor) describe(ctx context.Context) (*pluginpb.Description, error) {
	spec, err := s.cfg.resolve()
	if err != nil {
		return nil, err
	}
	defer spec.release()
	if s.cfg.Dir == "" { // the program may open its database before it describes itself
		dir, err := tempdir.Make(s.cfg.TempDir, "onelease-")
		if err != nil {
			return nil, err
		}
		defer dir.Remove()
		s.cfg.Dir = dir.Path()
		s.store = plugindata.Open(s.cfg.Dir)
	}
	s.log = s.cfg.logger(slog.Default())
	s.ports = newPortTable(s)
	i, err := s.newInstance(spec)
	if err != nil {
		return nil, err
	}
	err = i.startWithin(ctx, i.describe)
	i.discard(err)
	return i.description.Load(), err
}
