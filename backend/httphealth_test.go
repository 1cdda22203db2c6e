package backend_test

import (
	"errors"
	"io"
	"net/http"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/backend/healthcheck"
	"github.com/onelease/onelease/backend/host"
	"github.com/onelease/onelease/test/testkit/panictest"
)

func TestHealthFollowsResponses(t *testing.T) {
	for name, fault := range map[string]http.HandlerFunc{
		"status": func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusBadGateway) },
		"panic":  func(http.ResponseWriter, *http.Request) { panic(panictest.OnPurpose) },
		"abort":  func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) },
		"hang":   func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t, func(c *host.Config) { c.Failover = true })
				defer r.stop()
				var broken atomic.Bool
				defer r.serve(backend.HTTP(80, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
					if broken.Load() || r.URL.Path == "/broken" {
						fault(w, r)
					}
					io.WriteString(w, backend.RemoteOf(r.Context()).Hash.Base32())
				})))()
				visit := func(path string) error {
					conn := r.dial(r.net.NewRemote(0, false), 80)
					defer backend.Reset(conn)
					io.WriteString(conn, "GET "+path+" HTTP/1.1\r\nHost: x\r\n\r\n")
					time.Sleep(15 * time.Second)
					return r.host.Health()
				}

				if err := visit("/broken"); err != nil {
					t.Errorf("health after a visitor found a broken page = %v, want nil", err)
				}
				if got := r.host.Stats().Requests.ByClass[1]; got != 0 {
					t.Errorf("%d pages were counted, want none: a check is no visit", got)
				}

				broken.Store(true)
				if err := visit("/page"); err == nil || errors.Is(err, healthcheck.ErrBusy) != (name == "hang") {
					t.Errorf("health while all pages fail = %v, want an error that is ErrBusy only for a hang", err)
				}
				backend.ReportPortHealth(r.host, 80, nil)
				if r.host.Health() == nil {
					t.Error("the Service's own report has cleared the failure of its pages")
				}

				broken.Store(false)
				time.Sleep(90 * time.Second)
				if err := r.host.Health(); err != nil {
					t.Errorf("health after the repair = %v, want nil", err)
				}
			})
		})
	}
}
