package node_test

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"math/rand/v2"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/internal/testkit"
	"github.com/onelease/onelease/test/embedded"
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
