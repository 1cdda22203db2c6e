// Package upd implements "onelease up": a Destination on routers of this machine, with its
// balancer, a frontend for each router, and a backend with services, in one process and made
// from a file or flags. Its parts are those of package onelease, which programs link.
//
//	cfg := upd.Default()
//	cfg.Dir = "/var/lib/onelease/site-1"
//	cfg.Routers = []upd.Router{{Name: "a", Address: "127.0.0.1:7654"}}
//	cfg.Services = []daemon.Service{{Builtin: "echo"}}
//	site, err := upd.Start(cfg)
//	err = site.Run(ctx, cut)
package upd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/balancer"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/admin"
	"github.com/onelease/onelease/internal/app/daemon"
	"github.com/onelease/onelease/internal/nodedir"
	"github.com/onelease/onelease/internal/userfile"
)

// A Site is a Destination whose parts run.
type Site struct {
	cfg     Config
	log     *slog.Logger
	set     *daemon.Set
	node    *onelease.Node
	routers []onelease.Router
	control *daemon.Control
	admin   *admin.Endpoint // nil without Config.Admin
	since   time.Time
	b32     string
	view    View
	made    bool        // the keys are new
	leaves  atomic.Bool // it was told to end

	retirement retirement

	begin chan context.Context // of the services
	ended chan struct{}        // closed when they have
	// failed is why they ended by themselves, once ended is closed.
	failed error
}

// patience is how much longer than its services a part may take to end.
const patience = 20 * time.Second

// Start checks everything, and starts all parts but the services, which Run does. Routers
// may be out of reach, and are tried until they answer. Errors are ErrConfig, those of
// packages onelease, daemon, admin and i2p, and ledger.ErrLocked if the directory is in use.
func Start(c Config) (*Site, error) {
	c, err := c.complete()
	if err != nil {
		return nil, err
	}
	s := &Site{cfg: c, log: c.Logger, since: time.Now(), begin: make(chan context.Context, 1), ended: make(chan struct{})}
	s.retirement.over = make(chan struct{})
	if err := s.open(); err != nil {
		s.close()
		return nil, err
	}
	for _, text := range c.warnings() {
		c.Logger.Warn(text)
	}
	return s, nil
}

// open takes the files and sockets that other processes may use, the directory with the state
// last, and starts the parts.
func (s *Site) open() (err error) {
	if err = s.cfg.checkDir(); err != nil {
		return err
	}
	keys, fresh, err := s.cfg.keys()
	if err != nil {
		return err
	}
	s.made = fresh
	var replaces onelease.Predecessor
	if s.cfg.Replaces != "" {
		if replaces, err = s.cfg.predecessor(keys); err != nil {
			return err
		}
		s.made = false
	}
	if s.routers, err = s.cfg.routers(); err != nil {
		return err
	}
	if s.set, err = daemon.NewSet(daemon.Config{Services: s.cfg.Services, Plugins: s.cfg.Plugins, DrainLimit: s.cfg.DrainLimit, Logger: s.log}); err != nil {
		return err
	}
	if s.admin, err = admin.Open(s.cfg.Address.Config(s.log)); err != nil {
		return err
	}
	if err = s.cfg.makeDir(); err != nil {
		return err
	}
	if s.control, err = daemon.OpenControl(s.cfg.Control); err != nil {
		return err
	}
	s.node, err = onelease.Start(onelease.Config{
		Keys: keys, Dir: s.cfg.Dir, Replaces: replaces, Routers: s.routers, Service: backend.ServiceFunc(s.serve), Logger: s.log,
		Policy:   balancer.Policy{Tunnels: s.cfg.Tunnels, Hops: s.cfg.Hops, Leases: s.cfg.Leases, SelectHops: s.cfg.SelectHops, Gateways: s.cfg.Gateways},
		Visitors: s.cfg.Visitors,
		Patience: time.Duration(s.cfg.DrainLimit) + patience,
	})
	if errors.Is(err, onelease.ErrKeysLost) {
		return userfile.Mistake(fmt.Errorf("--dir %s has the state of a Destination, and not its keys: give the file with them by --keys, or another --dir for a new Destination", s.cfg.Dir))
	}
	if err != nil {
		return err
	}
	s.b32 = s.node.Host().Destination().Base32()
	s.view = View{Node: s.node, Destination: s.b32, Since: s.since}
	return nil
}

// Close ends what Start has started, in place of Run.
func (s *Site) Close() error {
	s.close()
	return s.node.Close()
}

// close undoes open.
func (s *Site) close() {
	s.control.Close()
	s.admin.Close()
	if s.set != nil {
		s.set.Close()
	}
}

// Address is the Destination's b32 address.
func (s *Site) Address() string { return s.b32 }

// URL is what a browser takes if a service speaks HTTP, else Address.
func (s *Site) URL() string {
	for _, service := range s.cfg.Services {
		target, _ := service.Settings["target"].(string)
		if service.Builtin == "site" || service.Builtin == "proxy" && !strings.HasPrefix(target, "tcp:") {
			return "http://" + s.b32 + "/"
		}
	}
	return s.b32
}

// Control is the path of the socket for operators.
func (s *Site) Control() string { return s.cfg.Control }

// MadeKeys is the file of keys that this start has made, "" if there were keys already.
func (s *Site) MadeKeys() string {
	if !s.made {
		return ""
	}
	return s.cfg.KeptKeys()
}

// serve runs the services, by a context that says how long they may take to end. Once it has
// ended, run ends the Node's context too, and the streams' last data has as long to arrive.
// serve returns no sooner: a service that ends by itself has only 5 s for that.
func (s *Site) serve(ctx context.Context, node backend.Node) error {
	defer close(s.ended)
	select {
	case serving := <-s.begin:
		err := s.set.Serve(serving, node)
		if serving.Err() != nil {
			<-ctx.Done()
		} else {
			s.failed = err
		}
		return err
	case <-ctx.Done():
		return nil
	}
}

// Run runs until ctx ends, or all services have done their work or a part has failed. When
// ctx ends the site takes no new streams, and open ones may go on for the DrainLimit. When cut
// ends Run returns daemon.ErrCut at once: the process must end then, and so do its plugins. It
// can be called once.
func (s *Site) Run(ctx, cut context.Context) error {
	defer s.set.Close()
	watcher := admin.Watch(s.Watch)
	defer watcher.Close()
	defer s.control.Serve(s.operators(watcher), s.log)()
	defer s.admin.Show(watcher)()
	defer s.logProgress(ctx)()
	watching, stop := context.WithCancel(ctx)
	defer stop()
	go s.watchVisitors(watching)
	shutdown := daemon.Shutdown{Limit: s.cfg.DrainLimit, Leave: s.leave, Set: s.set}
	return shutdown.Run(ctx, cut, s.run)
}

func (s *Site) leave() {
	s.leaves.Store(true)
	s.log.Info("up drains", "limit", s.cfg.DrainLimit.String(), "do", "interrupt it once more to end at once")
}

// run has the services run until ctx ends or they do, and ends all parts.
func (s *Site) run(ctx context.Context) error {
	ctx, end := context.WithCancelCause(ctx)
	defer end(nil)
	s.begin <- ctx
	select {
	case <-s.retirement.over:
		s.log.Info("the site was taken over, and nobody comes here any more: the process ends")
		end(&backend.Ending{Limit: time.Duration(s.cfg.DrainLimit)})
	case <-ctx.Done():
	case <-s.ended:
	case <-s.node.Done():
	}
	err := s.node.Close()
	select {
	case <-s.ended: // the Node may have been closed before it heard of the error
		err = cmp.Or(err, s.failed)
	default:
	}
	if err != nil {
		return fmt.Errorf("up: %w", err)
	}
	return nil
}

// Reload reloads the services whose program or settings have changed, as daemon.Set does.
func (s *Site) Reload(ctx context.Context, next Config) error {
	next, err := next.complete()
	if err != nil {
		return err
	}
	return s.set.Reload(ctx, next.Services, func() error { return nil })
}

// checkDir refuses a directory that is another node's.
func (c *Config) checkDir() error {
	info, err := nodedir.Read(c.Dir)
	if errors.Is(err, nodedir.ErrInvalid) {
		return userfile.Mark(err, ErrConfig)
	}
	if err == nil {
		return userfile.Mark(fmt.Errorf("--dir %s is that of %s %s of a cluster: give another, which may be new", c.Dir, info.Role, info.Name), ErrConfig)
	}
	return nil
}

// makeDir makes the directory last, so that a mistyped flag leaves no empty one behind.
func (c *Config) makeDir() error {
	if err := os.MkdirAll(c.Dir, 0o700); err != nil {
		return fmt.Errorf("make the directory of --dir: %w", err)
	}
	return nil
}

// KeptKeys is the file of keys that the site has made itself.
func (c *Config) KeptKeys() string { return filepath.Join(c.Dir, onelease.KeysFile) }

// keys reads those that --keys names. Without one they are nil: those in the directory are
// meant, and fresh says that there are none yet.
func (c *Config) keys() (keys *i2p.Keys, fresh bool, err error) {
	if c.Keys == "" {
		_, err := os.Stat(c.KeptKeys())
		return nil, errors.Is(err, fs.ErrNotExist), nil
	}
	if keys, err = i2p.ReadKeyFile(c.Keys); err == nil {
		err = i2p.CheckKeyFile(c.Keys)
	}
	if err != nil {
		return nil, false, err
	}
	own, err := i2p.ReadKeyFile(c.KeptKeys())
	if err == nil && own.Destination.Hash() != keys.Destination.Hash() {
		return nil, false, userfile.Mistake(fmt.Errorf("--dir %s keeps the keys of another Destination, %s: give another one, or leave --keys out", c.Dir, own.Destination.Base32()))
	}
	return keys, false, nil
}

// operators serves the control socket: a backend's requests, and POST /drain/NAME and
// /undrain/NAME.
func (s *Site) operators(watcher *admin.Watcher) http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /status", func(w http.ResponseWriter, _ *http.Request) { daemon.Answer(w, s.Status().Backend, nil) })
	mux.HandleFunc("GET /site", func(w http.ResponseWriter, _ *http.Request) { daemon.Answer(w, s.Status(), nil) })
	mux.HandleFunc("POST /reload/{name}", s.set.ServeReload)
	mux.HandleFunc("POST /drain/{name}", s.drain(true))
	mux.HandleFunc("POST /undrain/{name}", s.drain(false))
	mux.HandleFunc("POST /retire/{seconds}", s.retire)
	mux.Handle("/", watcher.Handler())
	return mux
}

func (s *Site) drain(on bool) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		err := s.node.Drain(r.PathValue("name"), on)
		daemon.Answer(w, s.Status(), err)
	}
}

// Drain has the site with that control socket take a router out of service, or with off put it
// back, and returns the site's status after that.
func Drain(ctx context.Context, control, router string, off bool) (Status, error) {
	var s Status
	path := "/drain/"
	if off {
		path = "/undrain/"
	}
	return s, daemon.Command(ctx, control, http.MethodPost, path+url.PathEscape(router), &s)
}

// Ask returns the status of the site with that control socket.
func Ask(ctx context.Context, control string) (Status, error) {
	var s Status
	return s, daemon.Command(ctx, control, http.MethodGet, "/site", &s)
}
