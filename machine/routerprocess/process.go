package routerprocess

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/onelease/onelease/i2p/router"
	"github.com/onelease/onelease/i2p/router/link"
	"github.com/onelease/onelease/machine/backendprocess"
	"github.com/onelease/onelease/monitor/admin"
)

// A Process is a router with its sockets.
type Process struct {
	// LastReload is set by the caller after each SIGHUP, and reported by Watch.
	LastReload admin.LastReload

	router     *router.Router
	server     *link.Server
	log        *slog.Logger
	access     *link.Access
	accessPath string // path of the access file
	clients    *countingListener
	control    *backendprocess.Control
	admin      *admin.Endpoint // nil without Config.Admin
	startTime  time.Time
}

// Start validates c, opens the sockets and starts the router, which has its first tunnels some
// seconds later. It returns ErrConfig, or a file or socket error.
func Start(c Config) (*Process, error) {
	c, config, err := c.complete()
	if err != nil {
		return nil, err
	}
	if err := os.MkdirAll(c.Dir, 0o700); err != nil {
		return nil, fmt.Errorf("create --dir: %w", err)
	}
	p := &Process{log: c.Logger, startTime: time.Now(), accessPath: filepath.Join(c.Dir, AccessFile)}
	if err := p.open(&c, config); err != nil {
		return nil, errors.Join(err, p.Close())
	}
	return p, nil
}

// open opens the sockets and starts the router. It opens the control socket first, because that
// keeps a second process from using the same directory.
func (p *Process) open(c *Config, config router.Config) (err error) {
	p.control, err = backendprocess.OpenControl(backendprocess.ControlPath(c.Dir))
	if err != nil {
		return err
	}
	p.admin, err = admin.Open(c.Address.Config(c.Dir, p.log))
	if err != nil {
		return err
	}
	address, err := c.clients()
	if err != nil {
		return err
	}
	loadAccess := link.KeepAccess
	if c.Edge != "" {
		loadAccess = link.KeepEdgeAccess
	}
	p.access, err = loadAccess(p.accessPath, address)
	if err != nil {
		return err
	}
	if host, _, err := net.SplitHostPort(address); err == nil && (host == "" || net.ParseIP(host).IsUnspecified()) {
		p.log.Warn("other machines cannot connect to the address in the access file", "addr", address, "hint", "give --clients this machine's address, or edit it in each copy")
	}
	ln, err := p.access.Listen()
	if err != nil {
		return fmt.Errorf("listen for clients: %w; give another --clients", err)
	}
	p.clients = &countingListener{Listener: ln}
	p.router, err = router.Start(context.Background(), config)
	p.server = &link.Server{Router: p.router, Log: p.log}
	return err
}

// Access returns the path of the access file.
func (p *Process) Access() string { return p.accessPath }

// Run serves clients until ctx is canceled, which is not an error. It may be called only once.
func (p *Process) Run(ctx context.Context) error {
	watcher := admin.Watch(p.Watch)
	defer watcher.Close()
	defer p.control.Serve(watcher.Handler(), p.log)()
	defer p.admin.Show(watcher)()
	err := p.server.Serve(ctx, p.clients)
	if ctx.Err() != nil {
		err = nil
	}
	return errors.Join(err, p.Close())
}

// Close stops the router. It need not be called after Run.
func (p *Process) Close() (err error) {
	if p.clients != nil {
		p.clients.Close()
	}
	p.control.Close()
	p.admin.Close()
	if p.router != nil {
		err = p.router.Close()
	}
	return err
}

// A countingListener counts its open connections.
type countingListener struct {
	net.Listener
	mu        sync.Mutex
	openConns int
}

func (c *countingListener) Accept() (net.Conn, error) {
	conn, err := c.Listener.Accept()
	if err != nil {
		return nil, err
	}
	c.add(1)
	return &countedConn{Conn: conn, onClose: sync.OnceFunc(func() { c.add(-1) })}, nil
}

func (c *countingListener) add(n int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.openConns += n
}

func (c *countingListener) count() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.openConns
}

type countedConn struct {
	net.Conn
	onClose func()
}

func (c *countedConn) Close() error {
	c.onClose()
	return c.Conn.Close()
}
