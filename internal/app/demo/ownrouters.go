package demo

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router"
	"github.com/onelease/onelease/i2p/router/link"
	"github.com/onelease/onelease/i2p/router/privatenet"
	"github.com/onelease/onelease/internal/app/demo/simvisitor"
	"github.com/onelease/onelease/internal/lib/memconn"
	"github.com/onelease/onelease/internal/lib/retry"
	"github.com/onelease/onelease/internal/site"
)

// OwnConfig configures a demo on Onelease routers.
type OwnConfig struct {
	JSON     bool
	Out      io.Writer // the result, in a sentence or as a Report in JSON
	Progress io.Writer // progress messages
}

// siteRouters are the names of the site's routers. The network's other routers are numbered.
var siteRouters = []string{"router-a", "router-b", "router-c"}

const (
	// downloadSize is the size of the download. The site sends it in downloadParts parts, one every
	// partInterval, so that it lasts some seconds even on a fast machine.
	downloadSize  = 4 << 20
	downloadParts = 512
	partInterval  = 8 * time.Millisecond
	// ownDemoTimeout is how long the demo may take on the slowest machine.
	ownDemoTimeout = 2 * time.Minute
	// lookupInterval is how often the netDB is queried while a change is expected.
	lookupInterval = 100 * time.Millisecond
)

var errSlow = fmt.Errorf("the demo took more than %v: the machine may be too busy", ownDemoTimeout)

// RunOwn runs a site on three Onelease routers, and a visitor on a fourth that downloads while the
// router that serves it is killed. All are in a private network inside this process. It returns
// errInterrupted if ctx is canceled.
func RunOwn(ctx context.Context, cfg OwnConfig) error {
	dir, err := os.MkdirTemp("", "onelease-demo-")
	if err != nil {
		return fmt.Errorf("directory for the routers: %w", err)
	}
	d := &ownDemo{cfg: cfg, dir: dir, start: time.Now(), quiet: slog.New(slog.DiscardHandler)}
	limited, cancel := context.WithTimeoutCause(ctx, ownDemoTimeout, errSlow)
	defer cancel()
	err = d.run(limited)
	err = cmp.Or(err, d.close(), os.RemoveAll(dir))
	if ctx.Err() != nil {
		return errInterrupted
	}
	if err != nil {
		return err
	}
	summary := cfg.Out
	if cfg.JSON {
		summary, err = cfg.Progress, d.report.writeJSON(cfg.Out)
	}
	fmt.Fprintf(summary, "\nA download lost its router, resumed after %s, and arrived intact.\n", d.pause())
	return err
}

// An ownDemo is a RunOwn in progress.
type ownDemo struct {
	cfg   OwnConfig
	dir   string
	quiet *slog.Logger
	start time.Time

	network  *privatenet.Network
	machines []*machine
	site     *onelease.Node
	visitor  *visitor
	// found is the site's LeaseSet as last found in the netDB.
	found  *i2p.LeaseSet2
	report Report
}

func (d *ownDemo) run(ctx context.Context) (err error) {
	d.printf("Starting a private I2P network in this process.")
	d.network, err = privatenet.Start(ctx, privatenet.Config{Dir: d.dir})
	if err != nil {
		return err
	}
	d.printf("%d routers are running, with real packets and real encryption.", len(d.network.Routers()))
	if err := d.startSite(ctx); err != nil {
		return err
	}
	d.visitor, err = newVisitor(ctx, d.network)
	if err != nil {
		return err
	}
	if err := d.awaitSite(ctx); err != nil {
		return err
	}
	if err := d.download(ctx); err != nil {
		return err
	}
	return d.page(ctx)
}

// printf prints a line with the time since the demo started.
func (d *ownDemo) printf(format string, args ...any) {
	fmt.Fprintf(d.cfg.Progress, "%5.1f s  %s\n", time.Since(d.start).Seconds(), fmt.Sprintf(format, args...))
}

// pause returns the longest time without data after the kill.
func (d *ownDemo) pause() string { return formatMS(d.report.Events[0].RecoveredMS) }

// close stops the visitor first, so that the site does not wait for its streams.
func (d *ownDemo) close() error {
	var errs []error
	if d.visitor != nil {
		d.visitor.Close()
	}
	if d.site != nil {
		errs = append(errs, site.IgnoreCuts(d.site.Close()))
	}
	for _, m := range d.machines {
		m.close()
	}
	if d.network != nil {
		errs = append(errs, d.network.Close())
	}
	return errors.Join(errs...)
}

// startSite starts the site's routers, and then the site.
func (d *ownDemo) startSite(ctx context.Context) error {
	cfg := onelease.Config{
		Dir: filepath.Join(d.dir, "site"), Service: backend.HTTP(80, http.HandlerFunc(serveSite)),
		Logger: d.quiet, Patience: time.Second,
	}
	for _, name := range siteRouters {
		m, err := d.newMachine(ctx, name)
		if err != nil {
			return err
		}
		d.machines = append(d.machines, m)
		cfg.Routers = append(cfg.Routers, onelease.Router{Name: m.name, Own: &onelease.OwnRouter{Dial: m.dial, Tunnels: 3}})
	}
	var err error
	d.site, err = onelease.Start(cfg)
	return err
}

// awaitSite returns once the netDB has a LeaseSet with tunnels of all routers.
func (d *ownDemo) awaitSite(ctx context.Context) error {
	err := d.await(ctx, func() bool {
		return !slices.ContainsFunc(d.site.Status().Own.Routers, func(r onelease.OwnRouterStatus) bool { return !d.lists(r.Leases) })
	})
	if err != nil {
		return fmt.Errorf("wait for the site: %w", err)
	}
	d.report.Destination = d.site.Host().Destination().Base32()
	d.report.LeaseSet.Leases, d.report.LeaseSet.Routers = len(d.found.Leases), len(siteRouters)
	d.printf("A site is up on %d more routers. One LeaseSet lists %d of their tunnels:\n%9s%s",
		len(siteRouters), len(d.found.Leases), "", d.report.Destination)
	return nil
}

// await looks up the site repeatedly, until cond reports true for the LeaseSet that was found.
func (d *ownDemo) await(ctx context.Context, cond func() bool) error {
	for {
		ls, err := d.visitor.Pool.FindLeaseSet(ctx, d.site.Host().Destination().Hash())
		if err == nil && (d.found == nil || ls.Published.After(d.found.Published)) {
			d.found = ls
			d.report.LeaseSet.Publishes++
		}
		if d.found != nil && cond() {
			return nil
		}
		if !retry.Sleep(ctx, lookupInterval) {
			return context.Cause(ctx)
		}
	}
}

// lists reports whether the LeaseSet in the netDB has one of these leases.
func (d *ownDemo) lists(leases []i2p.Lease) bool {
	return slices.ContainsFunc(leases, func(l i2p.Lease) bool { return slices.ContainsFunc(d.found.Leases, l.SameTunnel) })
}

// A loss is a router of the site that was killed.
type loss struct {
	at     time.Time
	leases []i2p.Lease
}

// download has the visitor download, and kills the router that serves it halfway through. It
// returns ErrBroken if the download does not complete.
func (d *ownDemo) download(ctx context.Context) error {
	d.printf("A visitor without a published LeaseSet starts a %d MB download.", downloadSize>>20)
	stream := &d.report.Streams
	response, err := d.visitor.get(ctx, d.report.Destination, downloadPath)
	if err != nil {
		return fmt.Errorf("start the download: %w", err)
	}
	defer response.Body.Close()
	stream.Opened = 1
	watching, stop := context.WithCancel(ctx)
	var netDB sync.WaitGroup
	defer netDB.Wait()
	defer stop()
	var netDBErr error
	var lost *loss
	var last time.Time // when data last arrived
	var pause time.Duration
	hash, part := sha256.New(), make([]byte, 32<<10)
	for err == nil {
		var n int
		n, err = response.Body.Read(part)
		hash.Write(part[:n])
		stream.Bytes += int64(n)
		now := time.Now()
		if lost != nil {
			pause = max(pause, now.Sub(last))
		} else if stream.Bytes >= downloadSize/2 {
			lost = d.killServing()
			netDB.Go(func() { netDBErr = d.awaitGone(watching, lost) })
		}
		last = now
	}
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	if stream.Bytes < downloadSize || !errors.Is(err, io.EOF) {
		return fmt.Errorf("the download ended after %d bytes of %d: %w: %w", stream.Bytes, downloadSize, ErrBroken, err)
	}
	if [sha256.Size]byte(hash.Sum(nil)) != sha256.Sum256(downloadContent()) {
		return fmt.Errorf("received corrupt data: %w", ErrBroken)
	}
	stream.Survived, stream.HashOK = 1, true
	d.report.Events[0].RecoveredMS = milliseconds(pause)
	d.printf("All %d MB arrived intact. %s resumed after %s.", downloadSize>>20, d.serving().Name, d.pause())
	if netDB.Wait(); netDBErr != nil {
		return netDBErr
	}
	d.printf("The netDB lists the tunnels of the %d remaining routers.", len(siteRouters)-1)
	return nil
}

// serving returns the router through which the site responds to the visitor.
func (d *ownDemo) serving() onelease.OwnRouterStatus {
	return slices.MaxFunc(d.site.Status().Own.Routers, func(a, b onelease.OwnRouterStatus) int {
		return cmp.Compare(a.Traffic.BytesOut, b.Traffic.BytesOut)
	})
}

func (d *ownDemo) killServing() *loss {
	r := d.serving()
	lost := &loss{time.Now(), r.Leases}
	d.machines[slices.Index(siteRouters, r.Name)].kill()
	d.printf("%s, which serves the download, is killed halfway through.", r.Name)
	d.report.Events = []EventReport{{Kind: killRouter, Target: r.Name, AtMS: lost.at.Sub(d.start).Milliseconds()}}
	return lost
}

// page has the visitor load a page over a new stream.
func (d *ownDemo) page(ctx context.Context) error {
	d.report.Requests.Sent++
	start := time.Now()
	response, err := d.visitor.get(ctx, d.report.Destination, "/")
	if err != nil {
		return fmt.Errorf("load a page after the loss: %w", err)
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err != nil {
		return fmt.Errorf("load a page after the loss: %w", err)
	}
	if string(text) != ownPage {
		return fmt.Errorf("the page after the loss is %.80q: %w", text, ErrBroken)
	}
	d.report.Requests.Answered++
	d.printf("The visitor loads a page, in %s.", formatMS(milliseconds(time.Since(start))))
	return nil
}

// awaitGone waits until the netDB has the newest LeaseSet, without the lost router's tunnels.
func (d *ownDemo) awaitGone(ctx context.Context, lost *loss) error {
	err := d.await(ctx, func() bool {
		return !d.lists(lost.leases) && d.found.Published.Equal(d.site.Status().Own.LeaseSet.Published)
	})
	if err != nil {
		return fmt.Errorf("wait for the netDB: %w", err)
	}
	d.report.Events[0].LeasesGoneMS = milliseconds(time.Since(lost.at))
	d.report.LeaseSet.InNetDB = true
	return nil
}

const (
	downloadPath = "/film"
	ownPage      = "<h1>It works</h1>\n"
)

// downloadContent returns the content of the download.
func downloadContent() []byte {
	b := make([]byte, downloadSize)
	seeded(1).Read(b)
	return b
}

// serveSite is the site's HTTP handler.
func serveSite(w http.ResponseWriter, r *http.Request) {
	if r.URL.Path != downloadPath {
		_, _ = io.WriteString(w, ownPage)
		return
	}
	w.Header().Set("Content-Length", strconv.Itoa(downloadSize))
	tick := time.NewTicker(partInterval)
	defer tick.Stop()
	for part := range slices.Chunk(downloadContent(), downloadSize/downloadParts) {
		if _, err := w.Write(part); err != nil {
			return
		}
		select {
		case <-r.Context().Done():
			return
		case <-tick.C:
		}
	}
}

// A machine runs one of the site's routers as "onelease router" would: the site uses it over a
// connection.
type machine struct {
	*router.Router
	name     string
	listener *memconn.Listener
	conn     atomic.Pointer[memconn.Conn] // the most recent connection
	stop     context.CancelFunc
	running  sync.WaitGroup
}

func (d *ownDemo) newMachine(ctx context.Context, name string) (*machine, error) {
	// The router carries no transit tunnels. If one of the visitor's own tunnels went through the
	// router that is killed, the demo would show two losses at once.
	r, err := d.network.Join(ctx, name, router.Config{Share: -1})
	if err != nil {
		return nil, err
	}
	m := &machine{Router: r, name: name, listener: memconn.Listen(name)}
	ctx, m.stop = context.WithCancel(ctx)
	m.running.Go(func() { _ = link.Serve(ctx, m.listener, r, d.quiet) })
	return m, nil
}

func (m *machine) dial(ctx context.Context) (net.Conn, error) {
	client, server := memconn.Pair(m.name)
	if err := m.listener.Hand(ctx, server); err != nil {
		return nil, err
	}
	m.conn.Store(client)
	return client, nil
}

// kill stops the router as kill -9 would, without notifying its peers.
func (m *machine) kill() {
	m.listener.Close()
	if conn := m.conn.Load(); conn != nil {
		conn.Reset()
	}
	m.running.Go(func() { _ = m.Close() })
}

// close stops the goroutines that the network's Close does not.
func (m *machine) close() {
	m.stop()
	m.running.Wait()
}

// A visitor is a browser and its router.
type visitor struct {
	*simvisitor.Visitor
	client http.Client
}

func newVisitor(ctx context.Context, network *privatenet.Network) (*visitor, error) {
	r, err := network.Join(ctx, "visitor", router.Config{Share: -1})
	if err != nil {
		return nil, err
	}
	v, err := simvisitor.Start(ctx, r, simvisitor.Config{})
	if err != nil {
		return nil, err
	}
	return &visitor{v, http.Client{Transport: &http.Transport{DialContext: v.DialContext, DisableKeepAlives: true}}}, nil
}

func (v *visitor) get(ctx context.Context, site, path string) (*http.Response, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+site+path, nil)
	if err != nil {
		return nil, err
	}
	return v.client.Do(request)
}
