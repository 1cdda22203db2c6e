package oneleaserouters

import (
	"context"
	"io"
	"net"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/onelease/onelease/test/i2pd"
	"github.com/onelease/onelease/test/i2pd/samclient"
)

// TestSAM checks that "onelease sam" runs the sessions of SAM clients on the routers. A client of
// i2pd's bridge and a client of the same bridge both reach a server that uses it.
func TestSAM(t *testing.T) {
	w := newWorld(t, i2pd.Config{Routers: 8, Floodfills: 5})
	bridge := i2pd.NewProcess("onelease sam", filepath.Join(t.TempDir(), "log"))
	args := []string{"sam", "--listen", "127.0.0.1:17656", "--udp", "none"}
	for i, r := range w.routers {
		args = append(args, "--router", names[i]+"="+filepath.Join(r.dir, "router.access"))
	}
	if err := bridge.Launch(exec.Command(w.program, args...)); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		bridge.Kill()
		if t.Failed() {
			t.Logf("last output of %v: %q", bridge, bridge.LastWords(40))
		}
	})
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	open := func() *samclient.Streams {
		t.Helper()
		s, err := samclient.OpenStreams(ctx, "127.0.0.1:17656", samclient.Options{Params: []string{"inbound.length=2", "outbound.length=2"}})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { s.Close() })
		return s
	}
	var server *samclient.Streams
	err := bridge.Await(ctx, "open a session", func() (err error) {
		server, err = samclient.OpenStreams(ctx, "127.0.0.1:17656", samclient.Options{Params: []string{"inbound.length=2", "outbound.length=2"}})
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	defer server.Close()
	ln, err := server.Listen(ctx)
	if err != nil {
		t.Fatal(err)
	}
	go echoAll(ln)
	stock, err := w.net.Router(7).OpenStreams(ctx, i2pd.StreamOptions{Unpublished: true})
	if err != nil {
		t.Fatal(err)
	}
	defer stock.Close()
	for name, client := range map[string]*samclient.Streams{"behind i2pd": stock, "of the same bridge": open()} {
		var conn net.Conn
		began := time.Now()
		for conn == nil {
			if conn, err = client.Dial(ctx, server.Destination()); err != nil && ctx.Err() != nil {
				t.Fatalf("client %s: dial: %v", name, err)
			}
		}
		for range w.routers {
			if err := checkEcho(conn, 3_000_000); err != nil {
				t.Fatalf("client %s: echo: %v", name, err)
			}
		}
		conn.Close()
		t.Logf("client %s: echoes finished after %v", name, time.Since(began))
	}
}

// echoAll echoes the data on every connection that ln accepts.
func echoAll(ln net.Listener) {
	for {
		conn, err := ln.Accept()
		if err != nil {
			return
		}
		go func() { _, _ = io.Copy(conn, conn); conn.Close() }()
	}
}

// checkEcho sends size bytes and checks that they are echoed back.
func checkEcho(conn net.Conn, size int) error {
	sent := make(chan error, 1)
	go func() {
		_, err := conn.Write(randomContent(size))
		sent <- err
	}()
	got := make([]byte, size)
	if _, err := io.ReadFull(conn, got); err != nil {
		return err
	}
	if string(got) != string(randomContent(size)) {
		return io.ErrUnexpectedEOF
	}
	return <-sent
}
