package streaming

import (
	"context"
	"errors"
	"io"
	"testing"
	"testing/synctest"
	"time"
)

func TestConnectDelay(t *testing.T) {
	const roundTrip, delay = 2 * time.Second, 300 * time.Millisecond
	synctest.Test(t, func(t *testing.T) {
		w := newUniformWire(1)
		w.delay = roundTrip / 2
		client, server := w.add(t, Config{}), w.add(t, Config{})
		dial := func(port uint16) *Stream {
			ctx, cancel := context.WithTimeout(WithConnectDelay(t.Context(), delay), 20*time.Second)
			defer cancel()
			st, err := client.Dial(ctx, server.remote, 0, port)
			if err != nil {
				t.Fatal(err)
			}
			return st
		}
		ln, _ := server.Listen(80)
		go func() {
			for conn, err := ln.Accept(); err == nil; conn, err = ln.Accept() {
				go func() {
					io.WriteString(conn, "hello ")
					io.Copy(conn, conn)
					conn.Close()
				}()
			}
		}()

		for request, want := range map[string]time.Duration{"request": roundTrip, "": roundTrip + delay} {
			start, st := time.Now(), dial(80)
			io.WriteString(st, request)
			got := make([]byte, len("hello "+request))
			io.ReadFull(st, got)
			if took := time.Since(start); string(got) != "hello "+request || took > want+delay/2 {
				t.Errorf("reply to %q = %q after %v, want it after %v", request, got, took, want)
			}
			st.Close()
		}

		long := dial(80)
		go func() {
			io.Copy(long, noise(1, 100_000))
			long.CloseWrite()
		}()
		io.CopyN(io.Discard, long, int64(len("hello ")))
		_, want, _ := sink(noise(1, 100_000))
		if n, got, err := sink(long); got != want {
			t.Errorf("echo of a long request has %d bytes, error %v; want the same 100000", n, err)
		}

		if _, err := dial(81).Read(make([]byte, 1)); !errors.Is(err, ErrRefused) {
			t.Errorf("Read at a closed port = %v, want ErrRefused", err)
		}
		w.set(func() { w.cut = true })
		if _, err := dial(80).Read(make([]byte, 1)); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("Read without a reply = %v, want the deadline of the dial", err)
		}
	})
}
