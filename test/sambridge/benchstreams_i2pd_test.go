package sambridge

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/onelease/onelease/test/i2pd/samclient"
	"github.com/onelease/onelease/test/streamservice"
)

const (
	// oneSize is the number of bytes that a single stream transfers, and manySize the number that
	// each of many concurrent streams transfers.
	oneSize  = 12 << 20
	manySize = 1 << 20
	many     = 16
	// opensPerTurn is the number of streams opened in one turn, and concurrentOpens the number
	// opened at a time.
	opensPerTurn    = 64
	concurrentOpens = 8
	// roundTrips is the number of one-byte round trips in one turn.
	roundTrips = 200
)

func (s benchBridges) benchStreams(b *testing.B, f *benchServer) {
	for _, up := range []bool{false, true} {
		name := "Download"
		if up {
			name = "Upload"
		}
		b.Run(name+"1", func(b *testing.B) { s.benchTransfer(b, f, up, 1, oneSize) })
		b.Run(fmt.Sprint(name, many), func(b *testing.B) { s.benchTransfer(b, f, up, many, manySize) })
	}
	b.Run("Open", func(b *testing.B) { s.benchOpen(b, f) })
	b.Run("RoundTrip", func(b *testing.B) { s.benchRoundTrip(b, f) })
}

// benchTransfer measures the throughput of the given number of concurrent streams.
func (s benchBridges) benchTransfer(b *testing.B, f *benchServer, up bool, streams int, size int64) {
	s.compare(b, "MB/s", false, func(side *benchBridge) (float64, error) {
		begun := time.Now()
		group, ctx := errgroup.WithContext(b.Context())
		for range streams {
			group.Go(func() error {
				if up {
					return put(ctx, side.streams, f, size)
				}
				return get(ctx, side.streams, f, size)
			})
		}
		err := group.Wait()
		return float64(size) * float64(streams) / 1e6 / time.Since(begun).Seconds(), err
	})
}

// get downloads size bytes over a new stream.
func get(ctx context.Context, s *samclient.Streams, f *benchServer, size int64) error {
	conn, err := dial(ctx, s, f)
	if err != nil {
		return err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	return streamservice.Get(conn, streamservice.Transfer{Size: size, Seed: 1}, &streamservice.Meter{})
}

// put uploads size bytes over a new stream.
func put(ctx context.Context, s *samclient.Streams, f *benchServer, size int64) error {
	conn, err := dial(ctx, s, f)
	if err != nil {
		return err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	return streamservice.Put(conn, streamservice.Transfer{Size: size, Seed: 1})
}

// benchOpen opens streams, several at a time, and downloads one byte on each, because a successful
// STREAM CONNECT shows only that the LeaseSet is known.
func (s benchBridges) benchOpen(b *testing.B, f *benchServer) {
	s.compare(b, "streams/s", false, func(side *benchBridge) (float64, error) {
		begun := time.Now()
		group, ctx := errgroup.WithContext(b.Context())
		group.SetLimit(concurrentOpens)
		for range opensPerTurn {
			group.Go(func() error { return get(ctx, side.streams, f, 1) })
		}
		err := group.Wait()
		return opensPerTurn / time.Since(begun).Seconds(), err
	})
}

// benchRoundTrip measures round trips of a few bytes on an open stream.
func (s benchBridges) benchRoundTrip(b *testing.B, f *benchServer) {
	p99s := map[*benchBridge][]float64{}
	s.compare(b, "p50-ms", true, func(side *benchBridge) (float64, error) {
		took, err := measureRoundTrips(b.Context(), side.streams, f)
		if err != nil {
			return 0, err
		}
		p99s[side] = append(p99s[side], took[len(took)*99/100])
		return took[len(took)/2], nil
	})
	for _, side := range s {
		b.ReportMetric(median(p99s[side]), side.name+"-p99-ms")
	}
}

// measureRoundTrips returns the round-trip times in milliseconds, sorted.
func measureRoundTrips(ctx context.Context, s *samclient.Streams, f *benchServer) (took []float64, err error) {
	conn, err := dial(ctx, s, f)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	echo, err := streamservice.NewEcho(conn)
	if err != nil {
		return nil, err
	}
	for range roundTrips {
		d, err := echo.AskUntil("x", time.Now().Add(time.Minute))
		if err != nil {
			return nil, err
		}
		took = append(took, d.Seconds()*1000)
	}
	slices.Sort(took)
	return took, nil
}
