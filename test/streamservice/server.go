package streamservice

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
)

// A Server handles the requests described in the package comment. Use NewServer to create one.
type Server struct {
	mu           sync.Mutex
	uploadMeters map[uint64]*Meter
}

// NewServer returns a Server that has no connections yet.
func NewServer() *Server { return &Server{uploadMeters: map[uint64]*Meter{}} }

// Put returns the Meter of the upload with the given seed. Uploads are measured at the server.
func (s *Server) Put(seed uint64) *Meter {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.uploadMeters[seed] == nil {
		s.uploadMeters[seed] = &Meter{}
	}
	return s.uploadMeters[seed]
}

// Serve serves connections from ln until ln is closed, and then closes the remaining ones.
func (s *Server) Serve(ln net.Listener) error {
	var conns sync.WaitGroup
	defer conns.Wait()
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	for {
		conn, err := ln.Accept()
		if errors.Is(err, net.ErrClosed) {
			return nil
		}
		if err != nil {
			return err
		}
		conns.Go(func() {
			defer context.AfterFunc(ctx, func() { conn.Close() })()
			s.ServeConn(conn)
		})
	}
}

// ServeConn handles requests until conn is closed or a request is unknown, and then closes conn.
func (s *Server) ServeConn(conn net.Conn) {
	defer conn.Close()
	lines := bufio.NewReader(conn)
	for {
		line, err := lines.ReadString('\n')
		if err != nil || s.handleRequest(conn, lines, strings.TrimSpace(line)) != nil {
			return
		}
	}
}

// errLast signals that the connection must be closed after this request.
var errLast = errors.New("last request")

func (s *Server) handleRequest(conn io.Writer, lines *bufio.Reader, line string) error {
	var t Transfer
	var verb string
	// Omitted fields stay zero.
	_, _ = fmt.Sscan(line, &verb, &t.Size, &t.Seed, &t.Rate)
	switch verb {
	case "get":
		return t.send(conn)
	case "last":
		return errors.Join(t.send(conn), errLast)
	case "put":
		meter := s.Put(t.Seed)
		meter.reset()
		return reply(conn, t.receive(lines, meter))
	case "echo":
		_, err := io.Copy(conn, lines)
		return errors.Join(err, errLast)
	}
	return fmt.Errorf("unknown request %.20q", line)
}

// reply reports the result of an upload to the client.
func reply(conn io.Writer, result error) error {
	line := "ok"
	if result != nil {
		line = result.Error()
	}
	_, err := fmt.Fprintln(conn, line)
	return errors.Join(result, err)
}
