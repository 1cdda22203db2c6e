package backend_test

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/backend/servicetest"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/graceful"
	"github.com/onelease/onelease/test/testkit"
)

// TestPortsCloseAtTheLimit stops linked services that never look at their context, and that send a datagram while they save.
func TestPortsCloseAtTheLimit(t *testing.T) {
	readAll := func(_ backend.Node, conn net.PacketConn) (err error) {
		for err == nil {
			_, _, err = conn.ReadFrom(make([]byte, 100))
		}
		return err
	}
	serveHTTP := func(node backend.Node, _ net.PacketConn) error {
		return http.Serve(testkit.Must(node.Listen(0)), http.NotFoundHandler())
	}

	for name, test := range map[string]struct {
		kind backend.Kind
		loop func(backend.Node, net.PacketConn) error
	}{
		"Accept":          {backend.Datagram, serveHTTP},
		"ReadFrom":        {backend.Datagram, readAll},
		"ReadFrom of UDP": {backend.UDP, readAll},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var loopErr, sendErr error
				var loopEnd time.Time
				service := backend.ServiceFunc(func(_ context.Context, node backend.Node) error {
					conn := testkit.Must(node.ListenPacket(test.kind, 7))
					loopErr = test.loop(node, conn)
					loopEnd = time.Now()

					time.Sleep(graceful.SaveTimeout)
					_, sendErr = conn.WriteTo([]byte("goodbye"), i2p.NewAddr(node.Destination(), 8))
					return loopErr
				})
				world := servicetest.Start(t, service, servicetest.Options{})
				time.Sleep(time.Hour) // nothing closes without a stop

				began := time.Now()
				testkit.Check(t, world.Stop())
				if took := loopEnd.Sub(began); !errors.Is(loopErr, net.ErrClosed) || took != graceful.DefaultLimit {
					t.Errorf("the loop has ended after %v with %v, want net.ErrClosed after %v", took, loopErr, graceful.DefaultLimit)
				}
				if sendErr != nil {
					t.Errorf("WriteTo during the save = %v, want nil", sendErr)
				}
			})
		})
	}
}

// TestLinkedSaveOutlastsItsPorts stops a service that ends in http.Serve, and saves in another goroutine.
func TestLinkedSaveOutlastsItsPorts(t *testing.T) {
	const s = time.Second
	for _, test := range []struct {
		name         string
		writes, took time.Duration // from the cancellation
	}{
		{"no save", 0, 30 * s},
		{"save beyond the limit", 32 * s, 35 * s},
	} {
		synctest.Test(t, func(t *testing.T) {
			service := backend.ServiceFunc(func(ctx context.Context, node backend.Node) error {
				file := testkit.Must(backend.StateDirectory(ctx)) + "/notes"
				context.AfterFunc(ctx, func() {
					time.Sleep(s / 2) // a look at the limit must not fall between a write and the correction of its time
					for range test.writes / s {
						testkit.WriteFile(t, file, "", 0o600)
						os.Chtimes(file, time.Now(), time.Now()) // the kernel does not know virtual time
						time.Sleep(s)
					}
				})
				return http.Serve(testkit.Must(node.Listen(0)), http.NotFoundHandler())
			})
			world := servicetest.Start(t, service, servicetest.Options{})
			time.Sleep(time.Minute)

			began := time.Now()
			testkit.Check(t, world.Stop())
			if took := time.Since(began); took < test.writes || took > test.took {
				t.Errorf("%s: the stop took %v, want %v to %v", test.name, took, test.writes, test.took)
			}
		})
	}
}

// TestHTTP2OnAListener follows docs/go-api.md, and stops the service during a request.
func TestHTTP2OnAListener(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		begun := make(chan struct{})
		handler := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			close(begun)
			time.Sleep(10 * time.Second)
			io.WriteString(w, r.Proto)
		})
		service := backend.Listener(0, func(ctx context.Context, ln net.Listener) error {
			server := &http.Server{Protocols: new(http.Protocols), ReadHeaderTimeout: time.Minute}
			server.Protocols.SetHTTP1(true)
			server.Protocols.SetUnencryptedHTTP2(true)
			server.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				w.Header()["Date"] = nil // it would reveal your clock
				handler.ServeHTTP(w, r)
			})
			err := server.Serve(ln)

			limit, cancel := context.WithTimeout(context.Background(), backend.TimeToEnd(ctx))
			defer cancel()
			server.Shutdown(limit)
			return err
		})
		world := servicetest.Start(t, service, servicetest.Options{})

		transport := &http.Transport{DialContext: world.Remote().DialContext, Protocols: new(http.Protocols)}
		transport.Protocols.SetUnencryptedHTTP2(true)
		defer transport.CloseIdleConnections()
		stopped := make(chan error)
		go func() {
			<-begun
			stopped <- world.Stop()
		}()

		response := testkit.Must((&http.Client{Transport: transport}).Get("http://" + world.Address(80)))
		defer response.Body.Close()
		if page, date := testkit.Must(io.ReadAll(response.Body)), response.Header.Get("Date"); string(page) != "HTTP/2.0" || date != "" {
			t.Errorf("page = %q with the date %q, want HTTP/2.0 without one", page, date)
		}
		testkit.Check(t, <-stopped)
	})
}
