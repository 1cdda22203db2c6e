package upprocess

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"time"
)

// This file connects the two machines of a move. The connection begins as an HTTP request for the site's address, and
// then belongs to package datamove.

const movePath = "/move/"

const moveProtocol = "onelease-move/1"

// moveDialTimeout limits the connection's setup.
const moveDialTimeout = 10 * time.Second

// dialMove connects to the given site on another machine.
func (p *Process) dialMove(ctx context.Context, machine string, s *Site) (net.Conn, error) {
	var conn net.Conn
	transport := &http.Transport{
		ResponseHeaderTimeout: moveDialTimeout,
		DialContext: func(ctx context.Context, _, _ string) (_ net.Conn, err error) {
			ctx, cancel := context.WithTimeout(ctx, moveDialTimeout)
			defer cancel()
			conn, err = p.machine.DialMachine(ctx, machine)
			return conn, err
		},
	}
	defer transport.CloseIdleConnections()

	request, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://machine"+movePath+s.b32, nil)
	if err != nil {
		return nil, err
	}
	request.Header = http.Header{"Connection": {"Upgrade"}, "Upgrade": {moveProtocol}}
	response, err := transport.RoundTrip(request)
	if err != nil {
		return nil, err
	}
	if response.StatusCode != http.StatusSwitchingProtocols {
		defer response.Body.Close()
		text, _ := io.ReadAll(io.LimitReader(response.Body, 1<<10)) // the status suffices
		return nil, fmt.Errorf("%s: %s", response.Status, strings.TrimSpace(string(text)))
	}
	return upgradedConn{conn, response.Body}, nil
}

// An upgradedConn first reads what HTTP has buffered.
type upgradedConn struct {
	net.Conn
	buffered io.Reader
}

func (c upgradedConn) Read(p []byte) (int, error) { return c.buffered.Read(p) }

// serveMove serves the request of dialMove.
func (p *Process) serveMove(w http.ResponseWriter, r *http.Request) {
	sites := p.Sites()
	at := slices.IndexFunc(sites, func(s *Site) bool { return s.b32 == r.PathValue("address") && !s.stopped() })
	if at < 0 || r.Header.Get("Upgrade") != moveProtocol {
		http.Error(w, "the machine does not serve that site, or runs another version", http.StatusConflict)
		return
	}

	w.Header().Set("Connection", "Upgrade")
	w.Header().Set("Upgrade", moveProtocol)
	w.WriteHeader(http.StatusSwitchingProtocols)
	conn, buffer, err := http.NewResponseController(w).Hijack()
	if err == nil { // otherwise the connection is gone
		sites[at].set.ReceiveMove(p.ctx, upgradedConn{conn, buffer})
	}
}
