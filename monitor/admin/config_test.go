package admin

import (
	"errors"
	"net"
	"path/filepath"
	"strings"
	"testing"

	"github.com/onelease/onelease/test/testkit"
)

// TestConfigRefused checks that Open rejects an invalid Config with an error that suggests a fix.
func TestConfigRefused(t *testing.T) {
	for name, c := range map[string]struct {
		config Config
		want   string
	}{
		"no port":                  {Config{Listen: "127.0.0.1"}, "want host:port"},
		"no path":                  {Config{Listen: "unix:"}, "has no path"},
		"not loopback":             {Config{Listen: "0.0.0.0:0"}, "--admin-token-file, or listen on 127.0.0.1"},
		"any address":              {Config{Listen: ":0"}, "--admin-token-file, or listen on 127.0.0.1"},
		"not loopback, TLS only":   {Config{Listen: "0.0.0.0:0", TLSCert: "c", TLSKey: "k"}, "--admin-token-file, or"},
		"not loopback, token only": {Config{Listen: "0.0.0.0:0", TokenFile: "t"}, "give --admin-tls-cert"},
		"certificate only":         {Config{Listen: "127.0.0.1:0", TLSCert: "c"}, "give both, or neither"},
		"token without address":    {Config{TokenFile: "t"}, "require --admin"},
		"token on a socket":        {Config{Listen: "unix:/x", TokenFile: "t"}, "leave them out"},
	} {
		e, err := Open(c.config)
		if !errors.Is(err, ErrConfig) || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: Open error = %v, want ErrConfig containing %q", name, err, c.want)
		}
		e.Close()
	}
	e, err := Open(Config{})
	if e != nil || err != nil || e.Addr() != "" {
		t.Errorf("Open without an address = %v, %v; want nil, nil", e, err)
	}
	e.Serve(nil)()
}

func TestReadToken(t *testing.T) {
	valid := strings.Repeat("x", MinToken)
	if got, err := ReadToken(testkit.TempFile(t, "file", valid+"\n", 0o600)); got != valid || err != nil {
		t.Errorf("ReadToken = %q, %v; want %q", got, err, valid)
	}
	for name, path := range map[string]string{
		"short":          testkit.TempFile(t, "file", valid[1:]+"\n", 0o600),
		"two lines":      testkit.TempFile(t, "file", valid+"\n"+valid+"\n", 0o600),
		"world-readable": testkit.TempFile(t, "file", valid, 0o644),
		"long":           testkit.TempFile(t, "file", strings.Repeat("x", 4096+1), 0o600),
		"missing":        filepath.Join(t.TempDir(), "none"),
	} {
		if token, err := ReadToken(path); err == nil || strings.Contains(err.Error(), valid[1:]) {
			t.Errorf("%s: ReadToken = %q, %v; want an error that does not reveal the token", name, token, err)
		}
	}
}

// TestLimit checks that a connection beyond maxConns is not accepted until another one closes.
func TestLimit(t *testing.T) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	l := limit(ln)
	accepted := make(chan net.Conn, maxConns+1)
	go func() {
		defer close(accepted)
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			accepted <- conn
		}
	}()
	for range maxConns + 1 {
		conn, err := net.Dial("tcp", ln.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
	}
	var first net.Conn
	for range maxConns {
		first = <-accepted
		defer first.Close()
	}
	if len(l.(*limitListener).sem) != maxConns || len(accepted) != 0 {
		t.Errorf("%d slots in use, %d extra connections accepted; want maxConns and 0", len(l.(*limitListener).sem), len(accepted))
	}
	first.Close()
	first.Close() // must not free a second slot
	(<-accepted).Close()
	l.Close()
	if _, open := <-accepted; open {
		t.Error("the listener accepted a connection after Close")
	}
}
