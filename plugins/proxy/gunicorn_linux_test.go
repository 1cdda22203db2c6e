package proxy

import (
	"context"
	"net/http"
	"os/exec"
	"path/filepath"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

const wsgiApp = `
def app(environ, start_response):
    size = len(environ["wsgi.input"].read())
    start_response("200 OK", [("Content-Type", "text/plain")])
    return [b"%d" % size]
`

// TestSlowVisitorsBeforeGunicorn has 60 visitors hold five slow requests each, before four synchronous
// workers. Without the proxy's defences, no worker would be free until gunicorn's own timeout.
func TestSlowVisitorsBeforeGunicorn(t *testing.T) {
	switches.SkipUnlessLong(t)
	if _, err := exec.LookPath("gunicorn"); err != nil {
		t.Skip("needs gunicorn")
	}
	dir := testkit.SocketDir(t)
	socket := filepath.Join(dir, "s")
	testkit.WriteFile(t, filepath.Join(dir, "form.py"), wsgiApp, 0o644)
	server := exec.Command("gunicorn", "--workers", "4", "--timeout", "600", "--chdir", dir, "--bind", "unix:"+socket, "form:app")
	server.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	testkit.Check(t, server.Start())
	t.Cleanup(func() {
		syscall.Kill(-server.Process.Pid, syscall.SIGKILL)
		server.Wait()
	})

	sim := &simSite{t: t} // only its network
	sim.site = sim.newPeer()
	ctx, stop := context.WithCancel(t.Context())
	var tasks sync.WaitGroup
	tasks.Go(func() { (&Service{Target: "unix:" + socket}).Serve(ctx, simNode{sim: sim}) })
	defer func() {
		stop()
		for _, p := range sim.peers.Range {
			p.(*simPeer).Close()
		}
		tasks.Wait()
	}()
	var regulars []*simPeer
	for range 12 {
		regulars = append(regulars, sim.newPeer())
	}
	testkit.Until(t, "gunicorn to serve", func() bool {
		status, _ := regulars[0].do("GET", "/", "")
		return status == http.StatusOK
	})
	// browse returns the time of the slowest visitor.
	browse := func() time.Duration {
		began := time.Now()
		var group sync.WaitGroup
		for _, v := range regulars {
			group.Go(func() {
				conn := testkit.Must(v.send(requestHead("POST", "/", 5) + "hello"))
				defer conn.Close()
				conn.SetDeadline(time.Now().Add(50 * time.Second))
				if status, page := readResponse(conn); status != http.StatusOK || page != "5" {
					t.Errorf("response = %d %.80s, want 200 and the form's size", status, page)
				}
			})
		}
		group.Wait()
		return time.Since(began)
	}
	usual := browse()

	const visitors, each = 60, 5
	var started sync.WaitGroup
	for n := range visitors {
		v := sim.newPeer()
		started.Go(func() {
			for i := range each {
				request := slowRequestOf(n*each + i)
				conn, err := v.send(request.start)
				if err != nil {
					t.Error(err)
					return
				}
				tasks.Go(func() { slowRequest{drip: request.drip}.hold(ctx, conn, time.Second) })
			}
		})
	}
	started.Wait()
	for range 5 {
		t.Logf("12 pages took %v beside %d streams, and %v without them", browse(), sim.site.Stats().Open, usual)
	}
	if open := sim.site.Stats().Open; open < visitors*each/2 { // on a slow machine, the idle ones may have timed out
		t.Errorf("%d streams are open, want most of %d", open, visitors*each)
	}
}
