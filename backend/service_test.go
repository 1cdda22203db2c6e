package backend_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"math"
	"net"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/backend/backendtest"
	"github.com/onelease/onelease/backend/host"
	"github.com/onelease/onelease/i2p/streaming"
)

// sayHello accepts streams and writes "hello" to each.
func sayHello(_ context.Context, ln net.Listener) error {
	for {
		conn, err := ln.Accept()
		if err != nil {
			return err
		}
		io.WriteString(conn, "hello")
		conn.Close()
	}
}

// echoPackets echoes datagrams.
func echoPackets(_ context.Context, conn net.PacketConn) error {
	buffer := make([]byte, 1000)
	for {
		n, from, err := conn.ReadFrom(buffer)
		if err != nil {
			return err
		}
		conn.WriteTo(buffer[:n], from)
	}
}

func TestServicesShareADestination(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, nil)
		defer r.stop()
		done := backend.ServiceFunc(func(context.Context, backend.Node) error { return nil })
		stop := r.serve(backend.Services(backend.Listener(80, sayHello), done, backend.Packets(backend.Datagram, 7, echoPackets)))
		remote := r.net.NewRemote(0, false)
		conn, err := remote.Stack.Dial(t.Context(), streaming.NewRemote(r.keys.Destination), 0, 80)
		if err != nil {
			t.Fatal(err)
		}
		if got, err := io.ReadAll(conn); string(got) != "hello" || err != nil {
			t.Errorf("read %q, %v; want hello", got, err)
		}
		conn.Close()
		r.frontend.Deliver(backendtest.NewRemote(t, r.keys.Destination).Datagram(7, "here"))
		synctest.Wait()
		if s := r.host.Stats(); s.Frontends[0].Out == 0 || s.Unclaimed != 0 {
			t.Errorf("stats = %+v, want packets sent and none unclaimed", s)
		}
		if err := stop(); err != nil {
			t.Errorf("Serve after cancellation = %v, want nil", err)
		}
		if err := r.serve(backend.Listener(80, sayHello))(); err != nil {
			t.Errorf("second service on the same port = %v, want the port free again", err)
		}
	})
}

func TestServicesEndTogether(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, nil)
		defer r.stop()
		broken := errors.New("broken")
		fails := backend.ServiceFunc(func(ctx context.Context, _ backend.Node) error {
			time.Sleep(time.Minute)
			return broken
		})
		for name, test := range map[string]struct {
			service backend.Service
			want    error
		}{
			"one fails":     {backend.Services(backend.Listener(80, sayHello), fails, backend.Packets(backend.Raw, 1, echoPackets)), broken},
			"same port":     {backend.Services(backend.Listener(80, sayHello), backend.Listener(80, sayHello)), streaming.ErrPortInUse},
			"same kind":     {backend.Services(backend.Packets(backend.Raw, 1, echoPackets), backend.Packets(backend.Raw, 1, echoPackets)), backend.ErrPortInUse},
			"all are done":  {backend.Services(backend.ServiceFunc(func(context.Context, backend.Node) error { return nil })), nil},
			"no services":   {backend.Services(), nil},
			"serve returns": {backend.Listener(80, func(context.Context, net.Listener) error { return nil }), nil},
			"serve fails":   {backend.Listener(80, func(context.Context, net.Listener) error { return broken }), broken},
			"its own ErrClosed": {backend.Packets(backend.Raw, 1, func(context.Context, net.PacketConn) error {
				return net.ErrClosed
			}), net.ErrClosed},
		} {
			if err := test.service.Serve(t.Context(), r.host); !errors.Is(err, test.want) {
				t.Errorf("%s: Serve = %v, want %v", name, err, test.want)
			}
		}
	})
}

// TestSlowResponseArrives checks that a response that the peer reads slowly arrives complete, even
// if the service has already closed the stream when Run is canceled.
func TestSlowResponseArrives(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := makeRig(t, nil)
		defer r.stop()
		want := seeded(3 << 20) // more than both ends buffer
		written := make(chan bool)
		service := backend.HTTP(80, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.Write(want)
			close(written)
		}))
		ctx, cancel := context.WithCancelCause(t.Context())
		done := make(chan error, 1)
		go func() { done <- host.Run(ctx, r.host, service) }()
		synctest.Wait()
		conn := r.dial(r.net.NewRemote(0, false), 80)
		io.WriteString(conn, "GET / HTTP/1.0\r\n\r\n")
		go func() {
			<-written
			cancel(&backend.Ending{Limit: 5 * time.Minute})
		}()
		var got []byte
		var err error
		for part := make([]byte, 64<<10); err == nil; time.Sleep(time.Second) {
			var n int
			n, err = conn.Read(part)
			got = append(got, part[:n]...)
		}
		if err != io.EOF || !bytes.HasSuffix(got, want) {
			t.Errorf("read %d bytes including the header, want a body of %d; error %v", len(got), len(want), err)
		}
		conn.Close()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
}

// TestTimeToEnd checks that an Ending limits how long requests in flight may take.
func TestTimeToEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, nil)
		defer r.stop()
		begun := make(chan bool)
		service := backend.HTTP(80, http.HandlerFunc(func(_ http.ResponseWriter, req *http.Request) {
			close(begun)
			<-req.Context().Done()
		}))
		ctx, cancel := context.WithCancelCause(t.Context())
		done := make(chan error, 1)
		go func() { done <- backend.Services(service).Serve(ctx, r.host) }()
		synctest.Wait()
		conn := r.dial(r.net.NewRemote(0, false), 80)
		io.WriteString(conn, "GET / HTTP/1.1\r\nHost: x\r\n\r\n")
		<-begun
		canceledAt := time.Now()
		cancel(&backend.Ending{Limit: 5 * time.Minute})
		if err := <-done; err == nil || time.Since(canceledAt) != 5*time.Minute {
			t.Errorf("Serve returned after %v with %v, want an error after 5m", time.Since(canceledAt), err)
		}
	})
}

func TestDuration(t *testing.T) {
	for text, want := range map[string]struct {
		d    time.Duration
		text string
	}{
		"30s":    {30 * time.Second, "30s"},
		"90s":    {90 * time.Second, "1m30s"},
		"5m":     {5 * time.Minute, "5m"},
		"60m":    {time.Hour, "1h"},
		"1h0m5s": {time.Hour + 5*time.Second, "1h0m5s"},
		"10m10s": {10*time.Minute + 10*time.Second, "10m10s"},
		"100h":   {100 * time.Hour, "100h"},
		"250ms":  {250 * time.Millisecond, "250ms"},
		"0":      {0, "0s"},
	} {
		var d backend.Duration
		if err := d.UnmarshalText([]byte(text)); err != nil || time.Duration(d) != want.d {
			t.Errorf("UnmarshalText(%q) = %v, %v; want %v", text, time.Duration(d), err, want.d)
		}
		if got, err := d.MarshalText(); err != nil || string(got) != want.text {
			t.Errorf("MarshalText of %q = %q, %v; want %q", text, got, err, want.text)
		}
	}
	for _, text := range []string{"", "30", "-5s", "5 minutes", "soon"} {
		d := backend.Duration(7)
		if err := d.UnmarshalText([]byte(text)); err == nil || d != 7 {
			t.Errorf("UnmarshalText(%q) = %v, %v; want an error and the value unchanged", text, d, err)
		}
	}
}

func TestDurationCheck(t *testing.T) {
	for d, ok := range map[backend.Duration]bool{0: true, backend.Duration(time.Millisecond): true, 30: false, -1: false} {
		if err := d.Check(); (err == nil) != ok {
			t.Errorf("Duration(%v).Check() = %v, want valid = %v", d, err, ok)
		}
	}
}

func TestSize(t *testing.T) {
	for text, want := range map[string]struct {
		s    backend.Size
		text string
	}{
		"64KiB":               {64 << 10, "64KiB"},
		"64 kib":              {64 << 10, "64KiB"},
		"10MB":                {10e6, "10MB"},
		"1024":                {1024, "1KiB"},
		"1500B":               {1500, "1500B"},
		"2gib":                {2 << 30, "2GiB"},
		"3TB":                 {3e12, "3TB"},
		"0":                   {0, "0B"},
		"9223372036854775807": {math.MaxInt64, "9223372036854775807B"},
	} {
		var s backend.Size
		if err := s.UnmarshalText([]byte(text)); err != nil || s != want.s {
			t.Errorf("UnmarshalText(%q) = %d, %v; want %d", text, int64(s), err, int64(want.s))
		}
		if got, err := s.MarshalText(); err != nil || string(got) != want.text {
			t.Errorf("MarshalText of %q = %q, %v; want %q", text, got, err, want.text)
		}
	}
	for _, text := range []string{"", "MB", "-1", "1.5GiB", "10 elephants", "10MiBi", "9223372036854775808", "9TiB9", "9999999TiB"} {
		s := backend.Size(7)
		if err := s.UnmarshalText([]byte(text)); !errors.Is(err, backend.ErrSize) || s != 7 {
			t.Errorf("UnmarshalText(%q) = %d, %v; want errSize and the value unchanged", text, int64(s), err)
		}
	}
}

func TestKindText(t *testing.T) {
	for _, k := range []backend.Kind{backend.Raw, backend.Datagram, backend.Datagram2, backend.Datagram3, backend.UDP} {
		text, err := k.MarshalText()
		var got backend.Kind
		if err != nil || got.UnmarshalText(text) != nil || got != k {
			t.Errorf("%v marshals to %q, %v, and unmarshals to %v; want a round trip", k, text, err, got)
		}
	}
	var k backend.Kind
	if err := k.UnmarshalText([]byte("datagram4")); err == nil {
		t.Errorf("UnmarshalText(datagram4) = %v, want an error", k)
	}
	if text, err := backend.Kind(3).MarshalText(); err == nil {
		t.Errorf("Kind(3).MarshalText() = %q, want an error", text)
	}
}
