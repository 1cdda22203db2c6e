package node_test

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/test/embedded"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/logtest"
)

const lastResponseSize = 100_000

// respondOnce writes a response that fits the stream's buffer.
func respondOnce(_ context.Context, ln net.Listener) error {
	conn, err := ln.Accept()
	if err != nil {
		return err
	}
	defer conn.Close()
	_, err = io.CopyN(conn, rand.NewChaCha8([32]byte{}), lastResponseSize)
	return err
}

// TestLastResponseArrives stops a program directly after its response to a visitor of the public profile. Only the
// slowest visitors may be cut, and the program must learn of it.
func TestLastResponseArrives(t *testing.T) {
	for name, program := range map[string]func(context.Context, onelease.Config) error{
		"service returns": func(ctx context.Context, config onelease.Config) error {
			config.Service = backend.Listener(0, respondOnce)
			return onelease.Run(ctx, config)
		},
		"Listen and Close": func(ctx context.Context, config onelease.Config) error {
			node := testkit.Must(onelease.Start(config))
			err := respondOnce(ctx, testkit.Must(node.Listen(0)))
			return errors.Join(err, node.Close())
		},
	} {
		const visitors, maxCut = 10, 3
		cut := 0
		for seed := range uint64(visitors) {
			synctest.Test(t, func(t *testing.T) {
				network := embedded.Start(embedded.Config{PublicProfile: true, Seed: seed + 1})
				defer network.Close()
				config := onelease.Config{Keys: testkit.Keys(t), Routers: network.Routers(), Logger: slog.New(slog.DiscardHandler)}
				result := make(chan error, 1)
				go func() { result <- program(t.Context(), config) }()

				conn, err := network.Remote().DialContext(t.Context(), "i2p", config.Keys.Destination.Base32()+":0")
				testkit.Check(t, err)
				conn.SetDeadline(time.Now().Add(2 * time.Minute))
				_, readErr := io.CopyN(io.Discard, conn, lastResponseSize)
				stopErr := <-result
				if readErr == nil {
					return
				}
				cut++
				if !errors.Is(stopErr, onelease.ErrPatience) {
					t.Errorf("%s, seed %d: stop = %v although the response was cut, want ErrPatience", name, seed, stopErr)
				}
			})
		}
		t.Logf("%s: %d of %d responses were cut", name, cut, visitors)
		if cut > maxCut {
			t.Errorf("%s: want at most %d cut responses", name, maxCut)
		}
	}
}

// startPatient starts a Node with a Patience of 30 s, and returns a visitor's response to a request.
func startPatient(t *testing.T, service backend.Service, log *slog.Logger) (*onelease.Node, *http.Response) {
	network := embedded.Start(embedded.Config{})
	t.Cleanup(func() { network.Close() })
	node := testkit.Must(onelease.Start(onelease.Config{Routers: network.Routers(), Service: service, Patience: 30 * time.Second, Logger: log}))
	testkit.Check(t, node.Ready(t.Context()))
	return node, testkit.Must(network.Remote().Client().Get("http://" + node.Address()))
}

// TestShortPatienceDeliversWrittenData has a response that needs more than the 15 s that streams get.
func TestShortPatienceDeliversWrittenData(t *testing.T) {
	const size, rate = 1_500_000, 25_000
	synctest.Test(t, func(t *testing.T) {
		service := backend.HTTP(0, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.Write(make([]byte, size)) }))
		node, response := startPatient(t, service, slog.New(slog.DiscardHandler))
		defer response.Body.Close()
		received := make(chan error)
		go func() {
			var err error
			for read := 0; read < size && err == nil; read += rate {
				time.Sleep(time.Second)
				_, err = io.CopyN(io.Discard, response.Body, rate)
			}
			received <- err
		}()
		time.Sleep(2 * time.Second)

		began := time.Now()
		closeErr := node.Close()
		took := time.Since(began)
		if err := errors.Join(closeErr, <-received); err != nil || took <= 15*time.Second || took >= 30*time.Second {
			t.Errorf("Close took %v, and the errors are %v; want none after 15 to 30 s", took, err)
		}
	})
}

// TestUncleanStopIsLogged also checks that the longer delivery hides no cut, and that Close gets no new error.
func TestUncleanStopIsLogged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		failure := errors.New("cannot save")
		feed := backend.HTTP(0, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			http.NewResponseController(w).Flush()
			<-t.Context().Done()
		}))
		service := backend.ServiceFunc(func(ctx context.Context, node backend.Node) error {
			feed.Serve(ctx, node) // the abandoned handler must be reported without this error
			node.Logger().With("part", "store").Warn("disk is full")
			return failure
		})
		log := new(logtest.Buffer)
		node, response := startPatient(t, service, slog.New(slog.NewTextHandler(log, nil)))
		defer response.Body.Close()

		if err := node.Close(); !errors.Is(err, onelease.ErrPatience) || errors.Is(err, failure) {
			t.Errorf("Close = %v, want only ErrPatience", err)
		}
		for _, want := range []string{`WARN msg="disk is full"`, `ERROR msg="service did not stop cleanly"`, "cannot save", "abandoned 1 running handler"} {
			if !strings.Contains(log.String(), want) {
				t.Errorf("the log lacks %q:\n%s", want, log)
			}
		}
	})
}
