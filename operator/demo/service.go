package demo

import (
	"context"
	"encoding/binary"
	"io"
	"math/rand/v2"
	"net"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/internal/retry"
	"github.com/onelease/onelease/plugins/echo"
)

const (
	// downloadPort is the port on which the service accepts streams.
	downloadPort = 80
	// chunk is the number of bytes that a download receives every chunkInterval.
	chunk         = 1600
	chunkInterval = 100 * time.Millisecond
	// requestSize is the size of a download request: a seed and a length in bytes, 8 bytes each.
	requestSize = 16
)

// A service echoes datagrams, and serves downloads over streams.
type service struct{ served *seedSet }

// Serve implements backend.Service.
func (s service) Serve(ctx context.Context, node backend.Node) error {
	ln, err := node.Listen(downloadPort)
	if err != nil {
		return err
	}
	group, ctx := errgroup.WithContext(ctx)
	defer context.AfterFunc(ctx, func() { ln.Close() })()
	group.Go(func() error { return echo.Service{Port: echoPort}.Serve(ctx, node) })
	for {
		conn, err := ln.Accept()
		if err != nil {
			return group.Wait()
		}
		group.Go(func() error {
			s.serveDownload(ctx, conn)
			return nil
		})
	}
}

// serveDownload answers one request. It ignores errors, because the client detects them.
func (s service) serveDownload(ctx context.Context, conn net.Conn) {
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { backend.Reset(conn) })()
	request := make([]byte, requestSize)
	if _, err := io.ReadFull(conn, request); err != nil {
		return
	}
	seed := binary.BigEndian.Uint64(request)
	s.served.add(seed)
	bytes := seeded(seed)
	buffer := make([]byte, chunk)
	remaining := int64(binary.BigEndian.Uint64(request[8:]))
	for due := time.Now(); remaining > 0 && retry.Sleep(ctx, time.Until(due)); due = due.Add(chunkInterval) {
		b := buffer[:min(remaining, chunk)]
		bytes.Read(b)
		if _, err := conn.Write(b); err != nil {
			return
		}
		remaining -= int64(len(b))
	}
	if remaining > 0 {
		backend.Reset(conn)
	}
}

// seeded returns a generator of the bytes of the download with that seed.
func seeded(seed uint64) *rand.ChaCha8 {
	var full [32]byte
	binary.BigEndian.PutUint64(full[:], seed)
	return rand.NewChaCha8(full)
}

var _ backend.Service = service{}
