package servicetest_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/backend/backendtest"
	"github.com/onelease/onelease/backend/servicetest"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/plugins/echo"
)

var big = bytes.Repeat([]byte("all of this arrives. "), 50_000)

var site = backend.HTTP(80, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { w.Write(big) }))

func get(remote *servicetest.Remote, address string) error {
	response, err := remote.Client().Get("http://" + address)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err == nil && !bytes.Equal(body, big) {
		err = fmt.Errorf("response of %d bytes differs from the %d sent", len(body), len(big))
	}
	return err
}

// TestStreams checks that a megabyte arrives intact, with and without packet loss.
func TestStreams(t *testing.T) {
	for _, loss := range []float64{0, 0.05} {
		synctest.Test(t, func(t *testing.T) {
			world := servicetest.Start(t, site, servicetest.Options{Loss: loss, Seed: 1})
			for range 3 {
				began := time.Now()
				if err := get(world.Remote(), world.Address(80)); err != nil {
					t.Error(err)
				}
				t.Logf("download with loss %v took %v", loss, time.Since(began))
			}
			if lost := world.Lost(); (lost > 50) != (loss > 0) {
				t.Errorf("loss %v: %d packets were lost, want more than 50 only with loss", loss, lost)
			}
		})
	}
}

// TestInRealTime checks that a World also works outside a synctest bubble.
func TestInRealTime(t *testing.T) {
	world := servicetest.Start(t, site, servicetest.Options{})
	if err := get(world.Remote(), world.Address(80)); err != nil {
		t.Error(err)
	}
}

// TestKilledFrontend checks that a download continues when its frontend is killed.
func TestKilledFrontend(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		killed := make(chan struct{})
		world := servicetest.Start(t, backend.HTTP(80, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			w.Write(big[:len(big)/2])
			<-killed
			w.Write(big[len(big)/2:])
		})), servicetest.Options{})
		remote := world.Remote()
		time.Sleep(backendtest.SessionAge + time.Second)
		go func() {
			time.Sleep(10 * time.Second)
			world.Frontends()[remote.At.Frontend()].Kill()
			close(killed)
		}()
		if err := get(remote, world.Address(80)); err != nil {
			t.Error(err)
		}
		if remote.At.Frontend() != 1 {
			t.Errorf("remote uses frontend %d, want 1", remote.At.Frontend())
		}
	})
}

func TestDatagrams(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		kinds := []backend.Kind{backend.Datagram, backend.Datagram2, backend.Datagram3}
		world := servicetest.Start(t, echo.Service{Kinds: kinds}, servicetest.Options{})
		for _, kind := range kinds {
			conn, err := world.Remote().ListenPacket(kind, 4000)
			if err != nil {
				t.Fatal(err)
			}
			if _, err := conn.WriteTo([]byte("hello"), i2p.NewAddr(world.Destination(), 7)); err != nil {
				t.Fatal(err)
			}
			if err := conn.SetReadDeadline(time.Now().Add(time.Minute)); err != nil {
				t.Fatal(err)
			}
			reply := make([]byte, 100)
			n, from, err := conn.ReadFrom(reply)
			if err != nil || string(reply[:n]) != "hello" {
				t.Errorf("%v: reply = %q, %v; want hello", kind, reply[:n], err)
			} else if from.(*i2p.Addr).Hash != world.Destination().Hash() {
				t.Errorf("%v: reply came from %v, want the service", kind, from)
			}
		}
	})
}

// TestServiceDials checks that a service can dial published remotes but not unpublished ones.
func TestServiceDials(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		calls := make(chan string)
		answers := make(chan error)
		world := servicetest.Start(t, backend.ServiceFunc(func(ctx context.Context, node backend.Node) error {
			for address := range calls {
				conn, err := node.DialContext(ctx, "i2p", address)
				if err == nil {
					conn.Close()
				}
				answers <- err
			}
			return nil
		}), servicetest.Options{})
		for _, test := range []struct {
			remote *servicetest.Remote
			found  bool
		}{{world.Remote(), true}, {world.Unpublished(), false}} {
			ln, err := test.remote.Listen(9)
			if err != nil {
				t.Fatal(err)
			}
			defer ln.Close()
			calls <- i2p.NewAddr(test.remote.Destination(), 9).String()
			if err := <-answers; (err == nil) != test.found {
				t.Errorf("published = %v: DialContext = %v, want success only if published", test.found, err)
			}
		}
		close(calls)
		<-world.Done()
	})
}

// TestStop checks that data written by a stopping service arrives, and that Stop returns the
// service's error.
func TestStop(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		world := servicetest.Start(t, backend.Listener(80, func(ctx context.Context, ln net.Listener) error {
			conn, err := ln.Accept()
			if err != nil {
				return err
			}
			defer conn.Close()
			<-ctx.Done()
			_, err = io.WriteString(conn, "bye")
			return err
		}), servicetest.Options{})
		conn, err := world.Remote().DialContext(t.Context(), "i2p", world.Address(80))
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		if err := world.Stop(); err != nil {
			t.Error(err)
		}
		if got, err := io.ReadAll(conn); string(got) != "bye" || err != nil {
			t.Errorf("read %q, %v; want bye", got, err)
		}
	})
	broken := errors.New("no disk space")
	synctest.Test(t, func(t *testing.T) {
		recorder := &failureRecorder{TB: t}
		world := servicetest.Start(recorder, backend.ServiceFunc(func(context.Context, backend.Node) error { return broken }), servicetest.Options{})
		<-world.Done()
		if err := world.Stop(); !errors.Is(err, broken) {
			t.Errorf("Stop = %v, want %v", err, broken)
		}
		recorder.cleanup()
		if !strings.Contains(recorder.message, broken.Error()) {
			t.Errorf("reported failure = %q, want the service's error", recorder.message)
		}
	})
}

// A failureRecorder is a testing.TB that records failures instead of failing the test.
type failureRecorder struct {
	testing.TB
	cleanup func()
	message string
}

func (f *failureRecorder) Cleanup(do func()) { f.cleanup = do }

func (f *failureRecorder) Errorf(format string, args ...any) {
	f.message = fmt.Sprintf(format, args...)
}

// TestCluster checks that Options.Cluster refuses what a cluster refuses, and keeps serving when the
// transient key changes.
func TestCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := servicetest.Start(t, site, servicetest.Options{Cluster: true})
		synctest.Wait()
		if _, err := w.Host().ListenPacket(backend.Datagram, 7); !errors.Is(err, backend.ErrConfig) {
			t.Errorf("ListenPacket(Datagram) = %v, want ErrConfig", err)
		}
		if _, err := w.Host().ListenPacket(backend.Datagram2, 7); err != nil {
			t.Errorf("ListenPacket(Datagram2) = %v, want nil", err)
		}
		if !backend.HasFailover(w.Host()) {
			t.Error("HasFailover = false, want true")
		}
		first := w.Host().Stats().SignsUntil
		time.Sleep(90 * time.Minute)
		if got := w.Host().Stats().SignsUntil; !got.After(first) {
			t.Errorf("SignsUntil after 90 minutes = %v, want later than %v", got, first)
		}
		if err := get(w.Remote(), w.Address(80)); err != nil {
			t.Errorf("GET with the second key: %v", err)
		}
	})
}
