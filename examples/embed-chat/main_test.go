package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/simnet"
	"github.com/onelease/onelease/test/embedded"
)

// withRoom runs test against a room on a lossy network.
func withRoom(t *testing.T, test func(ctx context.Context, network *embedded.Network, address string, closeRoom func())) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		network := embedded.Start(embedded.Config{Link: simnet.Link{Loss: 0.03, Jitter: 20 * time.Millisecond}})
		defer network.Close()
		keys, err := i2p.GenerateKeys()
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan error, 1)
		go func() {
			done <- onelease.Run(ctx, onelease.Config{
				Keys: keys, Routers: network.Routers(), Service: newRoom(), Logger: slog.New(slog.DiscardHandler),
			})
		}()
		closeRoom := sync.OnceFunc(func() {
			cancel()
			if err := <-done; err != nil {
				t.Error(err)
			}
		})
		defer closeRoom()
		test(t.Context(), network, fmt.Sprintf("%s:%d", keys.Destination.Base32(), port), closeRoom)
	})
}

// TestTalk checks that each of five visitors that send concurrently receives all of the others'
// lines in order.
func TestTalk(t *testing.T) {
	const numClients, lines = 5, 20
	withRoom(t, func(ctx context.Context, network *embedded.Network, address string, _ func()) {
		var all []*chatClient
		for i := range numClients {
			c, greeting, err := dialRoom(ctx, network.Remote(), address)
			if err != nil || greeting != fmt.Sprintf("you are guest-%d (%d online)\n", i+1, i+1) {
				t.Fatalf("client %d: greeting = %q, %v; want its name and the number of visitors", i+1, greeting, err)
			}
			defer c.conn.Close()
			all = append(all, c)
		}
		var clients sync.WaitGroup
		for i, c := range all {
			clients.Go(func() {
				for n := range lines {
					if err := c.send(fmt.Sprint(n)); err != nil {
						t.Error(err)
					}
				}
			})
			clients.Go(func() { c.checkReceived(t, i+1, numClients, lines) })
		}
		clients.Wait()
	})
}

// checkReceived checks that c receives every line of the other clients in order.
func (c *chatClient) checkReceived(t *testing.T, self, numClients, lines int) {
	next := map[string]int{}
	for left := (numClients - 1) * lines; left > 0; {
		line, err := c.receive()
		if err != nil {
			t.Errorf("guest %d: read failed: %v (%d lines outstanding)", self, err, left)
			return
		}
		name, text, isChat := strings.Cut(strings.TrimSpace(line), ": ")
		if !isChat {
			continue // a join notice
		}
		if text != fmt.Sprint(next[name]) || name == fmt.Sprintf("guest-%d", self) {
			t.Errorf("guest %d received %q, want line %d of another guest", self, line, next[name])
			return
		}
		next[name]++
		left--
	}
}

// TestEnds checks that the other visitors are notified when one leaves, and that all receive a
// notice followed by EOF when the room closes.
func TestEnds(t *testing.T) {
	withRoom(t, func(ctx context.Context, network *embedded.Network, address string, closeRoom func()) {
		first, _, err := dialRoom(ctx, network.Remote(), address)
		if err != nil {
			t.Fatal(err)
		}
		second, _, err := dialRoom(ctx, network.Remote(), address)
		if err != nil {
			t.Fatal(err)
		}
		second.conn.Close()
		for _, want := range []string{"guest-2 has joined\n", "guest-2 has left\n"} {
			if line, err := first.receive(); line != want {
				t.Errorf("received %q, %v; want %q", line, err, want)
			}
		}
		closeRoom()
		if line, err := first.receive(); line != "the room is closing\n" {
			t.Errorf("received %q, %v; want the closing notice", line, err)
		}
		if line, err := first.receive(); !errors.Is(err, io.EOF) {
			t.Errorf("received %q, %v; want EOF", line, err)
		}
	})
}

// TestDeafVisitor checks that a visitor that does not read is dropped without blocking the room,
// and that only printable text is relayed.
func TestDeafVisitor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := &room{visitors: map[*visitor]bool{}}
		client, server := net.Pipe()
		var visits sync.WaitGroup
		visits.Go(func() { r.handle(t.Context(), server) })
		synctest.Wait()
		for range 2 * backlog {
			r.broadcast(nil, printable("\x1b[2J\u0085hello"))
		}
		if len(r.visitors) != 0 {
			t.Errorf("room has %d visitors, want the slow reader dropped", len(r.visitors))
		}
		for _, want := range []string{"you are guest-1 (1 online)\n", "?[2J?hello\n"} {
			got := make([]byte, len(want))
			if _, err := io.ReadFull(client, got); err != nil || string(got) != want {
				t.Errorf("read %q, %v, want %q", got, err, want)
			}
		}
		client.Close()
		visits.Wait()
	})
}

// TestRun checks the program's output on the embedded network, and that real routers require --dir.
func TestRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out bytes.Buffer
		if err := run(t.Context(), nil, &out); err != nil {
			t.Fatal(err)
		}
		if want := "  guest-1 received: guest-3: hello from the third\n"; !strings.HasSuffix(out.String(), want) {
			t.Errorf("output = %q, want suffix %q", out.String(), want)
		}
	})
	err := run(t.Context(), []string{"--member", "127.0.0.1:1", "--publisher", "127.0.0.1:2"}, nil)
	if !errors.Is(err, onelease.ErrConfig) || !strings.Contains(err.Error(), "Dir") {
		t.Errorf("run with real routers and no --dir = %v, want ErrConfig mentioning Dir", err)
	}
}
