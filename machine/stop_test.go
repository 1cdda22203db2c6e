package machine_test

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/test/testkit"
)

// This file checks that a machine and a Node keep the same promises at a graceful stop.

const (
	// A response of bufferedSize fits a stream's buffer, so its handler returns before it is delivered. One of
	// hugeSize outlasts any stop.
	bufferedSize = 100_000
	hugeSize     = 10_000_000

	patience = 45 * time.Second
	// typicalVisitor is the seed of a visitor that needs more than 5 s for bufferedSize, but less than 30 s.
	typicalVisitor = 1
)

func writeRandom(w io.Writer, size int64) error {
	_, err := io.CopyN(w, rand.NewChaCha8([32]byte{}), size)
	return err
}

// request starts a program with a handler, and returns a visitor's stream once its request has arrived.
func (s *scene) request(handler http.HandlerFunc) net.Conn {
	arrived := make(chan struct{})
	mux := http.NewServeMux()
	mux.HandleFunc("/file", func(w http.ResponseWriter, r *http.Request) {
		close(arrived)
		handler(w, r)
	})
	s.start(backend.HTTP(0, mux))
	_, conn := s.visit(typicalVisitor)
	fmt.Fprint(conn, "GET /file HTTP/1.1\r\nHost: site\r\n\r\n")
	select {
	case <-arrived:
	case <-time.After(startTimeout):
		s.Fatal("the request has not arrived")
	}
	return conn
}

// download is like request, for a file. The channel receives the visitor's result.
func (s *scene) download(size int64) <-chan error {
	conn := s.request(func(w http.ResponseWriter, _ *http.Request) { _ = writeRandom(w, size) })
	result := make(chan error, 1)
	go func() {
		response, err := http.ReadResponse(bufio.NewReader(conn), nil)
		if err == nil {
			_, err = io.Copy(io.Discard, response.Body)
		}
		result <- err
	}()
	return result
}

// wantStop stops the program, and checks the result and the duration.
func (s *scene) wantStop(want error, within time.Duration) {
	s.Helper()
	began := time.Now()
	err := s.stop()
	took := time.Since(began)
	s.Logf("stop = %v after %v", err, took)
	if !errors.Is(err, want) || took > within {
		s.Errorf("want %v within %v", want, within)
	}
}

func TestStopDeliversResponse(t *testing.T) {
	inEachWay(t, func(s *scene) {
		result := s.download(bufferedSize)
		s.wantStop(nil, patience)
		testkit.Check(s, <-result)
	})
}

func TestStopDeliversDialedStreams(t *testing.T) {
	for _, closes := range []bool{true, false} {
		t.Run(fmt.Sprint("closed=", closes), func(t *testing.T) {
			inMainWays(t, func(s *scene) {
				s.start(backend.HTTP(0, http.NotFoundHandler()))
				peer, first := s.visit(typicalVisitor) // the site learns its LeaseSet
				first.Close()
				ln := testkit.Must(peer.Listen(0))
				conn, err := s.node.DialContext(s.Context(), "i2p", peer.Destination().Base64())
				testkit.Check(s, err)
				testkit.Check(s, writeRandom(conn, bufferedSize))
				if closes {
					conn.Close()
				}
				accepted := testkit.Must(ln.Accept())

				s.wantStop(nil, patience)
				accepted.SetDeadline(time.Now().Add(time.Minute))
				n, err := io.Copy(io.Discard, accepted)
				if n != bufferedSize {
					s.Errorf("the peer read %d bytes, want %d", n, bufferedSize)
				}
				if closes {
					testkit.Check(s, err)
				}
			})
		})
	}
}

func TestStopReportsCutDownload(t *testing.T) {
	inEachWay(t, func(s *scene) {
		result := s.download(hugeSize)
		s.wantStop(onelease.ErrPatience, patience)
		if <-result == nil {
			s.Error("the download has succeeded, want it cut")
		}
	})
}

func TestStopReportsCutHandler(t *testing.T) {
	inMainWays(t, func(s *scene) {
		s.request(func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() })
		s.wantStop(onelease.ErrPatience, patience)
	})
}

// TestStopReportsCutSession has a stream that outlives its service. Only a lone machine does not wait for it.
func TestStopReportsCutSession(t *testing.T) {
	inMainWays(t, func(s *scene) {
		s.start(backend.Listener(0, func(ctx context.Context, ln net.Listener) error {
			conn, err := ln.Accept()
			if err == nil {
				fmt.Fprint(conn, ">")
				<-ctx.Done()
			}
			return err
		}))
		s.visit(typicalVisitor)
		time.Sleep(time.Minute)
		if s.way == loneMachine {
			s.wantStop(onelease.ErrPatience, 7*time.Second)
		} else {
			s.wantStop(onelease.ErrPatience, patience)
		}
	})
}

func TestStopIgnoresIdleConnection(t *testing.T) {
	inMainWays(t, func(s *scene) {
		testkit.Check(s, <-s.download(1000))
		time.Sleep(30 * time.Second)
		s.visitorsHost.SetUnplugged(true) // not even the close is acknowledged
		s.wantStop(nil, 7*time.Second)
	})
}

func TestStopIgnoresUnusedConnection(t *testing.T) {
	inMainWays(t, func(s *scene) {
		s.start(backend.HTTP(0, http.NotFoundHandler()))
		s.visit(typicalVisitor)
		time.Sleep(20 * time.Second)
		s.wantStop(nil, 9*time.Second)
	})
}

func TestStopIgnoresVanishedVisitor(t *testing.T) {
	for _, size := range []int64{bufferedSize, hugeSize} {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			inMainWays(t, func(s *scene) {
				s.download(size)
				s.visitorsHost.SetUnplugged(true)
				time.Sleep(45 * time.Second)
				s.wantStop(nil, 6*time.Second)
			})
		})
	}
}

// TestStopGivesUpOnSilentVisitor has a visitor that may only have paused, so its response counts as cut.
func TestStopGivesUpOnSilentVisitor(t *testing.T) {
	inMainWays(t, func(s *scene) {
		s.download(bufferedSize)
		s.visitorsHost.SetUnplugged(true)
		s.wantStop(onelease.ErrPatience, 20*time.Second)
	})
}

func TestStopReportsCutOfLiveCopy(t *testing.T) {
	inWays(t, func(s *scene) {
		s.oneAtATime = []string{"m1"}
		s.download(hugeSize)
		s.wantStop(onelease.ErrPatience, 10*time.Second)
	}, loneMachine)
}

// TestShortPatienceLeavesTimeToSave has a handler that outlasts the stop, and a connection without a request.
func TestShortPatienceLeavesTimeToSave(t *testing.T) {
	inWays(t, func(s *scene) {
		feed := backend.HTTP(0, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			http.NewResponseController(w).Flush()
			<-s.Context().Done()
		}))
		var saved atomic.Bool
		s.patience = 4 * time.Second
		s.start(backend.ServiceFunc(func(ctx context.Context, node backend.Node) error {
			err := feed.Serve(ctx, node)
			time.Sleep(500 * time.Millisecond)
			saved.Store(true)
			return err
		}))
		_, conn := s.visit(typicalVisitor)
		fmt.Fprint(conn, "GET /feed HTTP/1.1\r\nHost: site\r\n\r\n")
		testkit.Must(conn.Read(make([]byte, 1)))
		s.visit(typicalVisitor)

		if err := s.stop(); !errors.Is(err, onelease.ErrPatience) || !saved.Load() {
			s.Errorf("stop = %v, and the service has saved: %v; want ErrPatience and true", err, saved.Load())
		}
	}, "Node.Close", loneMachine)
}
