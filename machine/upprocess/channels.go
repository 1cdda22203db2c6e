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

	"github.com/onelease/onelease/machine/serviceset"
)

// This file connects a site to the same one on another machine. The connection begins as an HTTP request for the site's
// address, and then belongs to package datamove or replica.

// A channel is a purpose of such connections.
type channel struct{ path, protocol string }

var (
	moveChannel    = channel{"/move/", "onelease-move/1"}
	replicaChannel = channel{"/replica/", "onelease-replica/1"}
)

// channelDialTimeout limits a connection's setup.
const channelDialTimeout = 10 * time.Second

func (p *Process) dialerFor(s *Site, c channel) serviceset.Dialer {
	return func(ctx context.Context, machine string) (net.Conn, error) { return p.dialSite(ctx, machine, s, c) }
}

// dialSite connects to the given site on another machine.
func (p *Process) dialSite(ctx context.Context, machine string, s *Site, c channel) (net.Conn, error) {
	var conn net.Conn
	transport := &http.Transport{
		ResponseHeaderTimeout: channelDialTimeout,
		DialContext: func(ctx context.Context, _, _ string) (_ net.Conn, err error) {
			ctx, cancel := context.WithTimeout(ctx, channelDialTimeout)
			defer cancel()
			conn, err = p.machine.DialMachine(ctx, machine)
			return conn, err
		},
	}
	defer transport.CloseIdleConnections()

	request, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://machine"+c.path+s.b32, nil)
	if err != nil {
		return nil, err
	}
	request.Header = http.Header{"Connection": {"Upgrade"}, "Upgrade": {c.protocol}}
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

// handleChannel serves the requests of dialSite, and passes each connection to accept.
func (p *Process) handleChannel(mux *http.ServeMux, c channel, accept func(*Site, net.Conn)) {
	mux.HandleFunc("POST "+c.path+"{address}", func(w http.ResponseWriter, r *http.Request) {
		sites := p.Sites()
		at := slices.IndexFunc(sites, func(s *Site) bool { return s.b32 == r.PathValue("address") && !s.stopped() })
		if at < 0 || r.Header.Get("Upgrade") != c.protocol {
			http.Error(w, "the machine does not serve that site, or runs another version", http.StatusConflict)
			return
		}

		w.Header().Set("Connection", "Upgrade")
		w.Header().Set("Upgrade", c.protocol)
		w.WriteHeader(http.StatusSwitchingProtocols)
		conn, buffer, err := http.NewResponseController(w).Hijack()
		if err == nil { // otherwise the connection is gone
			accept(sites[at], upgradedConn{conn, buffer})
		}
	})
}
