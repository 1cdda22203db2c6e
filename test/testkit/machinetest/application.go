package machinetest

import (
	"context"
	"crypto/rand"
	"io"
	"net"
	"net/http"
	"strconv"
	"syscall"
	"time"

	"github.com/onelease/onelease/internal/memconn"
	"github.com/onelease/onelease/internal/retry"
)

// A Condition is how an Application behaves.
type Condition string

// The conditions of an Application.
const (
	Healthy Condition = "healthy"
	Slow    Condition = "slow"    // each page takes SlowPage, and all other requests wait for it
	Failing Condition = "failing" // every response has status 503
	Down    Condition = "down"    // connections are refused
)

// SlowPage is how long a Slow application takes for a page.
const SlowPage = 20 * time.Second

// Failed reports whether an application in that condition serves nobody.
func (c Condition) Failed() bool { return c == Failing || c == Down }

// These paths distinguish visitors' requests from health checks.
const (
	pagePath     = "/page"
	downloadPath = "/download"
	filePath     = "/file"
	countedPath  = "/counted"
)

// A download has a chunk of downloadChunk bytes for each second.
const downloadChunk = 2000

// An Application is a web server with one worker, whose page is the name of its machine.
type Application struct {
	m      *Machine
	site   *Site
	ln     *memconn.Listener
	server http.Server
	worker chan struct{} // full while a request is served

	// Guarded by World.mu.
	condition Condition
	failedAt  time.Time // zero unless the condition is a failure
	downAt    time.Time // when it last went down
	conns     []net.Conn
	fileGets  int

	onExecution func()
}

// target returns the address of the site's application on each machine.
func (s *Site) target() string { return s.Name + ".invalid:8080" }

func (w *World) siteWithTarget(address string) *Site {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, s := range w.Sites {
		if s.target() == address {
			return s
		}
	}
	return nil
}

// Application returns the machine's application for a site.
func (m *Machine) Application(s *Site) *Application {
	m.w.mu.Lock()
	defer m.w.mu.Unlock()
	return m.applicationLocked(s)
}

func (m *Machine) applicationLocked(s *Site) *Application {
	if m.applications[s] == nil {
		a := &Application{m: m, site: s, ln: memconn.Listen(s.target()), worker: make(chan struct{}, 1), condition: Healthy}
		a.server.Handler = http.HandlerFunc(a.serve)
		m.w.running.Go(func() { _ = a.server.Serve(a.ln) }) // returns when the machine is closed
		m.applications[s] = a
	}
	return m.applications[s]
}

// Set changes the application's condition.
func (a *Application) Set(c Condition) {
	a.m.w.mu.Lock()
	defer a.m.w.mu.Unlock()
	if c == a.condition {
		return
	}
	a.m.w.Logf("the application of %s on %s is %s", a.site.Name, a.m.Name, c)

	if !c.Failed() {
		a.failedAt = time.Time{}
	} else if !a.condition.Failed() {
		a.failedAt = time.Now()
	}
	a.condition = c

	if c == Down {
		a.downAt = time.Now()
		for _, conn := range a.conns {
			conn.Close()
		}
		a.conns = nil
	}
}

// Condition returns the value of Set.
func (a *Application) Condition() Condition {
	a.m.w.mu.Lock()
	defer a.m.w.mu.Unlock()
	return a.condition
}

// WentDownSince reports whether the application has closed its connections since t.
func (a *Application) WentDownSince(t time.Time) (wentDown bool) {
	a.m.update(func() { wentDown = !a.downAt.Before(t) })
	return wentDown
}

// hasFailedLocked reports whether the application has been failing for at least d.
func (a *Application) hasFailedLocked(d time.Duration) bool {
	return a.condition.Failed() && time.Since(a.failedAt) >= d
}

func (a *Application) dial(ctx context.Context) (net.Conn, error) {
	if a.Condition() == Down {
		return nil, syscall.ECONNREFUSED
	}
	client, server := memconn.Pair(a.site.target())
	a.m.update(func() { a.conns = append(a.conns, server) })
	return client, a.ln.Hand(ctx, server)
}

func (a *Application) serve(w http.ResponseWriter, r *http.Request) {
	switch r.URL.Path {
	case downloadPath:
		a.serveDownload(w, r)
		return
	case filePath:
		a.serveFile(w, r)
		return
	case countedPath:
		a.serveCounted(w, r)
		return
	}

	isPage := r.URL.Path == pagePath
	if isPage {
		a.m.w.checkRequest(a.m, a.site)
	}
	select {
	case a.worker <- struct{}{}:
		defer func() { <-a.worker }()
	case <-r.Context().Done():
		return
	}

	switch condition := a.Condition(); {
	case condition.Failed():
		w.WriteHeader(http.StatusServiceUnavailable)
		return
	case condition == Slow && isPage:
		retry.Sleep(a.m.w.t.Context(), SlowPage) // a worker does not notice that its client has left
	}
	io.WriteString(w, a.m.Name)
	if padding, err := strconv.ParseInt(r.URL.RawQuery, 10, 64); err == nil {
		io.CopyN(w, rand.Reader, padding) // which no proxy can compress
	}
}

// serveDownload sends the machine's name, and then as many chunks as the query asks for. It needs no worker.
func (a *Application) serveDownload(w http.ResponseWriter, r *http.Request) {
	a.m.w.checkRequest(a.m, a.site)
	chunks, _ := strconv.Atoi(r.URL.RawQuery) // Visitor.Download has formatted it
	name := a.m.Name + "\n"
	w.Header().Set("Content-Type", "application/octet-stream")
	w.Header().Set("Content-Length", strconv.Itoa(len(name)+chunks*downloadChunk))

	io.WriteString(w, name)
	for range chunks {
		io.CopyN(w, rand.Reader, downloadChunk)
		if http.NewResponseController(w).Flush() != nil || !retry.Sleep(r.Context(), time.Second) {
			return
		}
	}
}
