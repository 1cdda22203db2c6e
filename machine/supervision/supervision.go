// Package supervision connects a running role to its operator and its service manager: reloads, the
// notifications of systemd, the status on the control socket, and the record of crashes and failures.
//
//	defer supervision.Serve(ctx, process.Watch, &process.LastReload, "settings", reload, log, drainLimit)()
//
// This package is unsupported: any release may change, move or delete it.
package supervision

import (
	"context"
	"log/slog"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/internal/graceful"
	"github.com/onelease/onelease/internal/sdnotify"
	"github.com/onelease/onelease/machine/backendprocess"
	"github.com/onelease/onelease/monitor/admin"
)

// Serve handles reloads and service manager notifications until stop is called. It calls reload on each
// SIGHUP or request, and records the result in last. The subject names the reloaded items in the log. The
// process may drain for up to limit after ctx is canceled.
func Serve(ctx context.Context, source admin.Source, last *admin.LastReload, subject string, reload func() error, log *slog.Logger, limit backend.Duration) (stop func()) {
	manager, err := sdnotify.FromEnv(log)
	if err != nil {
		log.Error("cannot report to the service manager", "err", err)
	}
	var timeout time.Duration
	if limit > 0 {
		timeout = graceful.Limits{Drain: time.Duration(limit)}.Process()
	}

	last.Handle(func() error {
		if err := manager.Reload(reload); err != nil {
			log.Error(subject+" not reloaded", "err", err)
			return err
		}
		log.Info(subject + " reloaded")
		return nil
	})
	stopReloads := reloadOnHangup(last)
	path := ""
	if manager != nil {
		path = UnitSocket()
	}
	socket, err := backendprocess.OpenControl(path)
	if err != nil {
		log.Warn("cannot open the unit's socket; only SIGHUP reloads", "err", err)
	}
	closeSocket := socket.Serve(backendprocess.WithReload(last, admin.StatusHandler(source)), log)

	unwatch := manager.Watch(admin.Lines(source))
	notified := make(chan struct{})
	stopAfter := context.AfterFunc(ctx, func() { manager.Ending(timeout); close(notified) })
	return func() {
		if !stopAfter() {
			<-notified // otherwise the process could exit before the manager is notified
		}
		unwatch()
		closeSocket()
		stopReloads()
	}
}

// earlyHangups catches any SIGHUP that arrives before reloadOnHangup is called, which would
// otherwise kill the process.
var earlyHangups = make(chan os.Signal, 1)

// HoldHangups keeps a SIGHUP until Serve is called.
func HoldHangups() { signal.Notify(earlyHangups, syscall.SIGHUP) }

// reloadOnHangup reloads on each SIGHUP, until stop is called.
func reloadOnHangup(last *admin.LastReload) (stop func()) {
	hangups := make(chan os.Signal, 1)
	done := make(chan struct{})
	signal.Notify(hangups, syscall.SIGHUP)
	signal.Stop(earlyHangups)
	select {
	case <-earlyHangups:
		select {
		case hangups <- syscall.SIGHUP:
		default: // another SIGHUP is already pending
		}
	default:
	}
	go func() {
		for {
			select {
			case <-hangups:
			case <-done:
				return
			}
			_ = last.Run() // the result is logged, and shown in the status
		}
	}()
	return func() { signal.Stop(hangups); close(done) }
}

// ServeStatus serves a balancer's or frontend's checks on the control socket in dir, until stop
// is called. "onelease status --dir" uses the socket for information that the leader lacks. If the
// socket cannot be opened, the node runs without it.
func ServeStatus(dir string, source admin.Source, last *admin.LastReload, log *slog.Logger) (stop func()) {
	if dir == "" {
		return func() {}
	}
	control, err := backendprocess.OpenControl(backendprocess.ControlPath(dir))
	if err != nil {
		log.Warn("cannot open control socket; only status --admin will show a failed reload", "err", err)
	}
	return control.Serve(backendprocess.WithReload(last, admin.StatusHandler(source)), log)
}

// UnitSocket returns the socket at which the process of a systemd unit takes reloads, or "" outside a unit
// with a RuntimeDirectory. Every role has it, and its path does not depend on a file that may be invalid.
func UnitSocket() string {
	dirs := filepath.SplitList(os.Getenv("RUNTIME_DIRECTORY"))
	if len(dirs) == 0 {
		return ""
	}
	return filepath.Join(dirs[0], "reload.sock")
}

// OnSecondSignal returns a context that is canceled by the second SIGINT or SIGTERM.
func OnSecondSignal() (abort context.Context, stop func()) {
	signals := make(chan os.Signal, 2)
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM)
	abort, cancel := context.WithCancel(context.Background())
	go func() {
		defer signal.Stop(signals)
		for range 2 {
			select {
			case <-signals:
			case <-abort.Done():
				return
			}
		}
		cancel()
	}()
	return abort, cancel
}
