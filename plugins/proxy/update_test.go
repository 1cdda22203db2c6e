package proxy

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/pires/go-proxyproto"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/test/testkit"
)

// lineTarget is a TCP server that passes each connection to serve.
func lineTarget(t *testing.T, serve func(net.Conn)) string {
	ln := testkit.Must(net.Listen("tcp", "127.0.0.1:0"))
	t.Cleanup(func() { ln.Close() })
	go func() {
		for {
			conn, err := ln.Accept()
			if err != nil {
				return
			}
			go func() {
				defer conn.Close()
				serve(conn)
			}()
		}
	}()
	return "tcp://" + ln.Addr().String()
}

func echoes(conn net.Conn) bool {
	conn.SetDeadline(time.Now().Add(testkit.HangLimit))
	io.WriteString(conn, "x")
	_, err := io.ReadFull(conn, make([]byte, 1))
	return err == nil
}

func update(t *testing.T, running *Service, change func(*Service)) {
	t.Helper()
	next := *running
	change(&next)
	apply := running.PrepareUpdate(&next)
	if apply == nil {
		t.Fatalf("PrepareUpdate(%+v) = nil, want a function", next)
	}
	apply()
}

// admits reports whether a new stream works. The reset of a refused one may arrive before Dial returns.
func (w *world) admits() bool {
	conn, err := net.Dial("tcp", w.addr)
	if err != nil {
		return false
	}
	w.t.Cleanup(func() { conn.Close() })
	return echoes(conn)
}

func TestListsAndLimitsChangeInPlace(t *testing.T) {
	s := &Service{Target: lineTarget(t, func(conn net.Conn) { io.Copy(conn, conn) })}
	w := newWorld(t, s)
	session, stranger := w.dial(), testkit.Keys(t).Destination.Base32()
	if !echoes(session) {
		t.Fatal("the session does not work")
	}
	update(t, s, func(s *Service) { s.Block, s.StreamsPerHour = []string{stranger}, 1 })
	if !echoes(session) || !w.admits() || w.admits() {
		t.Error("after a new rate limit of 1, want the session and only one new stream to work")
	}
	update(t, s, func(s *Service) { s.StreamsPerHour = 2 })
	if !w.admits() || w.admits() {
		t.Error("after raising the rate limit by 1, want exactly one more stream to work")
	}
	update(t, s, func(s *Service) { s.MaxPerRemote = 1 })
	if !echoes(session) || w.admits() {
		t.Error("after lowering max-per-remote, want only the open session to work")
	}
	update(t, s, func(s *Service) { s.Allow = []string{stranger} })
	if echoes(session) {
		t.Error("the session of a visitor that is no longer allowed still works")
	}
	for name, next := range map[string]backend.Service{
		"another target": &Service{Target: "tcp://127.0.0.1:1"},
		"another port":   &Service{Target: s.Target, Port: 7},
		"invalid list":   &Service{Target: s.Target, Block: []string{"x"}},
		"another type":   backend.Services(),
	} {
		if s.PrepareUpdate(next) != nil {
			t.Errorf("PrepareUpdate with %s returned a function, want nil", name)
		}
	}
	if idle := *s; idle.PrepareUpdate(s) != nil {
		t.Error("PrepareUpdate of a Service that is not running returned a function, want nil")
	}
}

func TestBlockEndsRequests(t *testing.T) {
	began, ended := make(chan bool), make(chan bool)
	target := startTarget(t, func(_ http.ResponseWriter, r *http.Request) {
		close(began)
		<-r.Context().Done()
		close(ended)
	})
	s := &Service{Target: target.URL}
	w := newWorld(t, s)
	io.WriteString(w.dial(), requestHead("GET", "/feed", 0))
	<-began
	update(t, s, func(s *Service) { s.MaxBody = 1 })
	if resp, _ := w.do(testkit.Must(http.NewRequest("POST", "http://x/", strings.NewReader("ab")))); resp.StatusCode != http.StatusRequestEntityTooLarge {
		t.Errorf("status after lowering max-body = %s, want 413", resp.Status)
	}
	if log := w.log.String(); !strings.Contains(log, "level=INFO") || !strings.Contains(log, "max-body") {
		t.Errorf("log = %s, want an entry that names max-body", log)
	}
	update(t, s, func(s *Service) { s.Block = []string{w.visitor.Hash.Base32()} })
	select {
	case <-ended:
	case <-time.After(testkit.HangLimit):
		t.Error("the blocked visitor's request still occupies the target")
	}
}

// TestResponseTimeoutChangesInPlace checks that a new timeout applies to new requests only.
func TestResponseTimeoutChangesInPlace(t *testing.T) {
	began, release := make(chan bool), make(chan bool)
	target := startTarget(t, func(_ http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/earlier" {
			close(began)
		}
		select {
		case <-release:
		case <-r.Context().Done():
		}
	})
	s := &Service{Target: target.URL, ResponseTimeout: noLimit}
	w := newWorld(t, s)
	earlier := w.dial()
	io.WriteString(earlier, requestHead("GET", "/earlier", 0))
	<-began
	update(t, s, func(s *Service) { s.ResponseTimeout = backend.Duration(50 * time.Millisecond) })
	if resp, _ := w.get("/later"); resp.StatusCode != http.StatusGatewayTimeout {
		t.Errorf("status after setting response-timeout = %s, want 504", resp.Status)
	}
	close(release)
	if resp := testkit.Must(http.ReadResponse(bufio.NewReader(earlier), nil)); resp.StatusCode != http.StatusOK {
		t.Errorf("status of the earlier request = %s, want 200", resp.Status)
	}
}

func TestProxyProtocol(t *testing.T) {
	for _, version := range []string{"v1", "v2"} {
		headers := make(chan *proxyproto.Header, 2)
		s := &Service{ProxyProtocol: version, Target: lineTarget(t, func(conn net.Conn) {
			in := bufio.NewReader(conn)
			header, err := proxyproto.Read(in)
			if err != nil {
				t.Errorf("%s: %v", version, err)
			}
			headers <- header
			io.Copy(conn, in)
		})}
		w := newWorld(t, s)
		if !echoes(w.dial()) {
			t.Fatalf("%s: the stream does not work", version)
		}
		added := http.Header{}
		(&filter{headers: []addedHeader{{"Ip", "{ip}"}}}).addHeaders(added, w.visitor)
		want := netip.AddrPortFrom(netip.MustParseAddr(added.Get("Ip")), w.visitor.Port).String()
		if h := <-headers; h == nil || fmt.Sprint("v", h.Version) != version || h.SourceAddr.String() != want {
			t.Errorf("header = %+v, want %s from %s", h, version, want)
		}
		check := testkit.Must(testkit.Must(s.prepare()).dial(context.Background(), netip.Addr{}))
		if h := <-headers; h == nil || !h.Command.IsLocal() {
			t.Errorf("%s: header of a health check = %+v, want LOCAL", version, h)
		}
		check.Close()
	}
}

func TestLimitsThatCannotTakeEffect(t *testing.T) {
	const web, tcp = "http://127.0.0.1:1", "tcp://127.0.0.1:1"
	for _, test := range []struct {
		setting string
		service Service
	}{
		{"proxy-protocol", Service{Target: tcp, ProxyProtocol: "2"}},
		{"proxy-protocol", Service{Target: web, ProxyProtocol: "v2"}},
		{"proxy-protocol", Service{Target: "udp://127.0.0.1:1", ProxyProtocol: "v2"}},
		{"max-requests", Service{Target: tcp, MaxRequests: 4}},
		{"max-uploads", Service{Target: web, MaxUploads: -2}},
		{"max-posts", Service{Target: tcp, MaxPosts: 4}},
		{"max-posts", Service{Target: web, MaxPosts: -1}},
		{"post-ban", Service{Target: web, MaxTotalPosts: 1, PostBan: backend.Duration(time.Hour)}},
		{"post-window", Service{Target: web, MaxPosts: 1, PostWindow: 300}},
	} {
		if err := test.service.Check(); err == nil || !strings.Contains(err.Error(), test.setting) {
			t.Errorf("Check of %+v = %v, want an error that names %s", test.service, err, test.setting)
		}
	}
}
