package dialer

import (
	"context"
	"crypto/tls"
	"io"
	"net"
	"testing"
)

func TestNothingCrossesANetworkInTheClear(t *testing.T) {
	dial := func(context.Context, string) (net.Conn, error) { return nil, nil }
	for _, c := range []struct {
		addr   string
		dialer Dialer
		want   bool
	}{
		{"127.0.0.1:1", Dialer{}, true},
		{"[::1]:1", Dialer{}, true},
		{"localhost:1", Dialer{}, true},
		{"10.0.0.1:1", Dialer{}, false},
		{"localhost.example:1", Dialer{}, false},
		{"127.0.0.1", Dialer{}, false},
		{"10.0.0.1:1", Dialer{TLS: &tls.Config{}}, true},
		{"b1", Dialer{Dial: dial}, true},
	} {
		if got := c.dialer.Reaches(c.addr); got != c.want {
			t.Errorf("Reaches(%q) = %v, want %v", c.addr, got, c.want)
		}
	}
}

// TestToFrontend checks that connections that may cross a network use TLS.
func TestToFrontend(t *testing.T) {
	const handshake = 22 // the TLS record type of a handshake
	for addr, secure := range map[string]bool{"127.0.0.1:7670": false, "[::1]:7670": false, "10.0.0.1:7670": true, "router.example:7670": true} {
		dialed, first := "", make(chan byte, 1)
		dial := func(_ context.Context, to string) (net.Conn, error) {
			client, server := net.Pipe()
			dialed = to
			go func() {
				defer server.Close()
				b := make([]byte, 1)
				_, _ = io.ReadFull(server, b)
				first <- b[0]
			}()
			return client, nil
		}
		conn, err := ToFrontend(addr, dial, &tls.Config{ServerName: "frontend"})(t.Context())
		if err == nil {
			_, _ = conn.Write([]byte("HELLO"))
			conn.Close()
		}
		if got := <-first == handshake; got != secure || (err == nil) == secure || dialed != addr {
			t.Errorf("%s: TLS = %v, err = %v, dialed %s; want TLS = %v", addr, got, err, dialed, secure)
		}
	}
}
