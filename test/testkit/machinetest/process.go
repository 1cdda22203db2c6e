package machinetest

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/onelease/onelease/i2p/router/ntcp2"
	"github.com/onelease/onelease/i2p/router/routerenv"
	"github.com/onelease/onelease/i2p/router/transport"
	"github.com/onelease/onelease/internal/disk"
	"github.com/onelease/onelease/internal/memconn"
	"github.com/onelease/onelease/internal/ramfile"
	"github.com/onelease/onelease/internal/sockets"
	"github.com/onelease/onelease/internal/unixsock"
	"github.com/onelease/onelease/machine/clustermember"
	"github.com/onelease/onelease/machine/upprocess"
)

var errNoProcess = errors.New("no process runs")

// A process is one run of "onelease up". It is also the operating system as that run sees it: once
// the process is disconnected, nothing that its goroutines do has an effect.
type process struct {
	*upprocess.Process
	m         *Machine
	machine   *clustermember.Machine
	terminate context.CancelFunc
	exited    chan struct{}
	isRestart atomic.Bool
	abandoned bool // its disk hung at the exit; valid once exited is closed
	alive     context.Context
	markDead  context.CancelFunc
	unix      sync.Map // *memconn.Listener by path

	mu     sync.Mutex
	opened []io.Closer
}

func (m *Machine) startProcess() error {
	p := &process{m: m, exited: make(chan struct{})}
	p.alive, p.markDead = context.WithCancel(context.Background())
	m.w.t.Cleanup(unixsock.Mount(m.Dir, p))
	m.w.t.Cleanup(ramfile.Mount(m.Dir, m.memory))
	config, err := p.config()
	if err == nil {
		p.Process, err = upprocess.Start(config)
	}
	if err != nil {
		p.disconnect()
		return err
	}

	ctx, terminate := context.WithCancel(context.Background())
	p.terminate = terminate
	p.machine, _ = p.Member()
	m.update(func() {
		m.hasRun = true
		m.stoppedAt = time.Time{}
		m.process.Store(p)
	})
	dir := m.Dir
	m.w.running.Go(func() { p.run(ctx, dir) })
	return nil
}

// config returns the machine's file, with p as its environment.
func (p *process) config() (upprocess.Config, error) {
	config, err := p.m.readFile()
	network := *p.m.host.Config.Network
	network.Simulated = routerHost{p.m.host, p}
	config.Environment = upprocess.Environment{
		TCP:       p,
		I2P:       &network,
		Now:       p.m.clock.leaderNow,
		WallClock: p.m.clock.now,
		IsRestart: p.isRestart.Load,
	}
	config.Logger = slog.New(slog.NewTextHandler(p, nil)).With("on", p.m.Name)
	return config, err
}

func (p *process) run(ctx context.Context, dir string) {
	defer close(p.exited)
	p.m.w.running.Add(1)
	err := disk.AbandonIfHung(ctx, dir, func() error {
		defer p.m.w.running.Done()
		return p.Run(ctx, context.Background())
	})
	p.abandoned = errors.Is(err, disk.ErrHung)
	p.m.update(func() {
		if ctx.Err() == nil && !p.m.removing {
			p.m.w.violationLocked("the process of %s has exited by itself: %v", p.m.Name, err)
		}
	})

	p.disconnect()
	p.terminate()
	if err != nil && !p.abandoned {
		_ = p.Close() // Run may have left that to the exit of the process
	}
}

// disconnect closes all that the process has opened, as the kernel does at its exit.
func (p *process) disconnect() {
	p.mu.Lock()
	wasAlive, opened := p.alive.Err() == nil, p.opened
	p.markDead()
	p.mu.Unlock()
	if !wasAlive {
		return
	}

	p.m.process.Store(nil)
	p.m.w.LAN.Cut(p.m.Name)
	for _, c := range opened {
		c.Close()
	}
}

// own makes disconnect close c.
func (p *process) own(c io.Closer) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.alive.Err() != nil {
		c.Close()
		return
	}
	p.opened = append(p.opened, c)
}

// Write writes to the log.
func (p *process) Write(line []byte) (int, error) {
	if p.alive.Err() != nil {
		return len(line), nil
	}
	return p.m.w.log.Write(line)
}

// Listen opens a Unix socket, or the port for other machines.
func (p *process) Listen(address string) (net.Listener, error) {
	if filepath.IsAbs(address) {
		ln := memconn.Listen(address)
		p.unix.Store(address, ln)
		p.own(ln)
		return ln, nil
	}
	ln := p.m.w.LAN.ListenAt(address)
	p.own(ln)
	return ln, nil
}

// Dial connects to a Unix socket, an application or another machine.
func (p *process) Dial(ctx context.Context, address string) (net.Conn, error) {
	conn, err := p.dial(ctx, address)
	if err != nil {
		return nil, &net.OpError{Op: "dial", Net: "tcp", Addr: memconn.Addr(address), Err: err}
	}
	p.own(conn)
	return conn, nil
}

func (p *process) dial(ctx context.Context, address string) (net.Conn, error) {
	if p.alive.Err() != nil {
		return nil, syscall.ENETDOWN
	}
	if ln, ok := p.unix.Load(address); ok {
		return ln.(*memconn.Listener).Dial(ctx)
	}
	if s := p.m.w.siteWithTarget(address); s != nil {
		return p.m.Application(s).dial(ctx)
	}
	return p.m.w.dialLAN(ctx, p.m.Name, address)
}

// A routerHost is the machine as the router of one process sees it.
type routerHost struct {
	routerenv.Machine
	process *process
}

func (h routerHost) NewTransport(config ntcp2.Config) (transport.Transport, error) {
	transport, err := h.Machine.NewTransport(config)
	if err == nil {
		h.process.own(transport)
	}
	return transport, err
}

var _ sockets.Network = (*process)(nil)
