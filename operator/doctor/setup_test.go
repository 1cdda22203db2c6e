package doctor

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"path/filepath"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/i2cp"
	"github.com/onelease/onelease/i2p/simnet"
	"github.com/onelease/onelease/internal/memconn"
	"github.com/onelease/onelease/monitor/rolestatus"
)

// The addresses of a setup's routers.
const (
	addrA = "127.0.0.1:7654"
	addrB = "127.0.0.1:7664"
	addrC = "127.0.0.1:7674"
)

// A setup is a healthy installation into which tests introduce faults. It has a key, two members
// and a publisher on a simulated network.
type setup struct {
	t       *testing.T
	cfg     Config
	network *simnet.Network
	keys    *i2p.Keys
	dials   map[string]dialFunc
	// status and frontends are what the leader reports; see withLeader.
	status    rolestatus.ClusterStatus
	frontends []rolestatus.ClusterFrontend
}

// inSetup applies modify to a new setup and runs the doctor on it in a synctest bubble.
func inSetup(t *testing.T, modify func(s *setup)) (report Report) {
	synctest.Test(t, func(t *testing.T) {
		s := newSetup(t)
		defer s.network.Close()
		modify(s)
		report = Run(t.Context(), s.cfg)
	})
	return report
}

func newSetup(t *testing.T) *setup {
	s := &setup{t: t, dials: map[string]dialFunc{}}
	s.network = simnet.New(simnet.Config{Seed: 1, Logger: slog.New(slog.DiscardHandler)})
	s.router("a", addrA, simnet.I2PD245)
	s.router("b", addrB, simnet.I2PD245)
	s.dials[addrC] = s.network.NewRouter(simnet.RouterConfig{Name: "c", Profile: simnet.JavaI2P, NoLoopback: true}).DialI2CP
	s.cfg = Config{
		Keys: []string{s.keyFile(nil)}, Quick: true,
		Routers: []Router{
			{Name: "a", Addr: addrA, Member: true}, {Name: "b", Addr: addrB, Member: true},
			{Name: "c", Addr: addrC, Publisher: true},
		},
		Space:     func(string) (Space, error) { return Space{Free: 1 << 40, Inodes: 1 << 20}, nil },
		BBR:       func() error { return nil },
		Addresses: func() ([]string, error) { return nil, nil },
		Dial: func(ctx context.Context, addr string) (net.Conn, error) {
			if dial := s.dials[addr]; dial != nil {
				return dial(ctx)
			}
			return nil, &net.OpError{Op: "dial", Err: syscall.ECONNREFUSED}
		},
	}
	return s
}

func (s *setup) router(name, addr string, profile simnet.Profile) {
	s.dials[addr] = s.network.NewRouter(simnet.RouterConfig{Name: name, Profile: profile}).DialI2CP
}

// keyFile generates keys, applies change if it is not nil, and writes them to a file.
func (s *setup) keyFile(change func(*i2p.Keys)) string {
	s.t.Helper()
	var err error
	s.keys, err = i2p.GenerateKeys()
	if err != nil {
		s.t.Fatal(err)
	}
	if change != nil {
		change(s.keys)
	}
	path := filepath.Join(s.t.TempDir(), "site.dat")
	if err := i2p.WriteKeyFile(path, s.keys, i2p.KeyBinary); err != nil {
		s.t.Fatal(err)
	}
	return path
}

// A stub is an I2CP server with configurable replies.
type stub struct {
	ahead   time.Duration     // offset of its clock from ours
	session i2cp.SessionState // reply to CreateSession
	silent  bool              // do not reply to CreateSession
	refuses string            // if set, the reason of a Disconnect sent instead of SetDate
}

func (b stub) dial(context.Context) (net.Conn, error) {
	client, server := memconn.Pair("stub")
	go b.serve(server)
	return client, nil
}

func (b stub) serve(conn net.Conn) {
	defer conn.Close()
	conn.Read(make([]byte, 1)) // the protocol byte
	for in := i2cp.NewFrameReader(conn); ; {
		kind, _, err := in.Next()
		var reply []byte
		switch {
		case err != nil:
			return
		case kind == i2cp.TypeGetDate && b.refuses != "":
			reply, err = i2cp.Disconnect{Reason: b.refuses}.AppendFrame(nil)
		case kind == i2cp.TypeGetDate:
			reply, err = i2cp.SetDate{Date: time.Now().Add(b.ahead), Version: "0.9.66"}.AppendFrame(nil)
		case kind == i2cp.TypeCreateSession && !b.silent:
			reply, err = i2cp.SessionStatus{Session: 7, State: b.session}.AppendFrame(nil)
		}
		if _, writeErr := conn.Write(reply); errors.Join(err, writeErr) != nil {
			return
		}
	}
}

// answering simulates a server of another protocol, which responds to each read with the result of
// reply.
func answering(reply func(request string) string) dialFunc {
	return func(context.Context) (net.Conn, error) {
		client, server := memconn.Pair("other")
		go func() {
			defer server.Close()
			buffer := make([]byte, 1024)
			for {
				n, err := server.Read(buffer)
				if err != nil {
					return
				}
				if answer := reply(string(buffer[:n])); answer != "" {
					server.Write([]byte(answer))
				}
			}
		}()
		return client, nil
	}
}
