package link

import (
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/onelease/onelease/test/testkit"
)

// sendHello sends "hello" from the client to the server, and returns the text that the server
// received.
func sendHello(t *testing.T, server, client *Access) (string, error) {
	t.Helper()
	ln, err := server.Listen()
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	client.Address = server.Address
	if !strings.HasPrefix(server.Address, Unix) {
		client.Address = ln.Addr().String()
	}
	got := make(chan string, 1)
	go func() {
		conn, err := ln.Accept()
		if err != nil {
			got <- ""
			return
		}
		defer conn.Close()
		b, _ := io.ReadAll(conn)
		got <- string(b)
	}()
	conn, err := client.Dial(t.Context())
	if err != nil {
		<-got
		return "", err
	}
	_, err = io.WriteString(conn, "hello")
	conn.Close()
	return <-got, err
}

// TestAccess checks that a client with the access file can connect over a unix socket and over TLS,
// and that a client with another key cannot.
func TestAccess(t *testing.T) {
	dir := testkit.SocketDir(t)
	for _, address := range []string{Unix + filepath.Join(dir, "s"), "127.0.0.1:0"} {
		path := filepath.Join(dir, "router.access")
		server, err := KeepAccess(path, address)
		if err != nil {
			t.Fatal(err)
		}
		client, err := ReadAccess(path)
		if err != nil {
			t.Fatal(err)
		}
		if got, err := sendHello(t, server, client); got != "hello" || err != nil {
			t.Errorf("%s: received %q, %v; want %q", address, got, err, "hello")
		}
	}
	other, err := KeepAccess(filepath.Join(dir, "other"), "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server, err := ReadAccess(filepath.Join(dir, "router.access"))
	if err != nil {
		t.Fatal(err)
	}
	if got, err := sendHello(t, server, other); got != "" || err == nil || !strings.Contains(err.Error(), "access file") {
		t.Errorf("client with another key: received %q, %v; want an error that mentions the access file", got, err)
	}
}

// TestAccessPlain checks that the router reads nothing from a client that skips the TLS handshake.
func TestAccessPlain(t *testing.T) {
	server, err := KeepAccess(filepath.Join(t.TempDir(), "a"), "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	ln, err := server.Listen()
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	read := make(chan error, 1)
	go func() {
		conn, err := ln.Accept()
		if err == nil {
			defer conn.Close()
			_, err = conn.Read(make([]byte, 1))
		}
		read <- err
	}()
	conn, err := net.Dial("tcp", ln.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if _, err := io.WriteString(conn, "O this is no handshake"); err != nil {
		t.Fatal(err)
	}
	if err := <-read; err == nil {
		t.Error("Read of plaintext succeeded, want a handshake error")
	}
}

// TestReadSavedAccess checks that an access file may start with a byte order mark, which Windows'
// Notepad adds when the file is copied by hand.
func TestReadSavedAccess(t *testing.T) {
	path := filepath.Join(t.TempDir(), "a")
	made, err := KeepAccess(path, "127.0.0.1:7670")
	if err != nil {
		t.Fatal(err)
	}
	text, err := os.ReadFile(path)
	if err == nil {
		err = os.WriteFile(path, append([]byte("\ufeff"), text...), 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
	if read, err := ReadAccess(path); err != nil || *read != *made {
		t.Errorf("ReadAccess = %v, %v; want %v", read, err, made)
	}
}

// TestKeepAccess checks that a restart keeps the key, so that copies of the file keep working, and
// that a world-readable or invalid file is refused with a suggested fix.
func TestKeepAccess(t *testing.T) {
	path := filepath.Join(t.TempDir(), "a")
	first, err := KeepAccess(path, "unix:/a")
	if err != nil {
		t.Fatal(err)
	}
	second, err := KeepAccess(path, "127.0.0.1:7670")
	if err != nil || second.key != first.key || second.Address != "127.0.0.1:7670" {
		t.Errorf("second KeepAccess = %+v, %v; want the same key and the new address", second, err)
	}
	if err := os.Chmod(path, 0o644); err != nil {
		t.Fatal(err)
	}
	if _, err := ReadAccess(path); err == nil || !strings.Contains(err.Error(), "chmod") {
		t.Errorf("ReadAccess of a world-readable file = %v, want an error that mentions chmod", err)
	}
	if err := os.WriteFile(path, []byte("{}"), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.Chmod(path, 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := ReadAccess(path); err == nil || !strings.Contains(err.Error(), "router.access") {
		t.Errorf("ReadAccess of an invalid file = %v, want an error that mentions router.access", err)
	}
}
