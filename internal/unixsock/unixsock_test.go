package unixsock

import (
	"errors"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/onelease/onelease/test/testkit"
)

// TestListen checks that only the owner can access the socket, that a socket left by a crash is
// replaced, and that a socket in use or a file of another kind is not.
func TestListen(t *testing.T) {
	path := filepath.Join(testkit.SocketDir(t), "s")
	ln, err := Listen(path)
	if err != nil {
		t.Fatal(err)
	}
	if info, err := os.Stat(path); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("mode = %v, %v; want 0600", info.Mode(), err)
	}
	if _, err := Listen(path); !errors.Is(err, ErrInUse) {
		t.Errorf("second Listen = %v, want ErrInUse", err)
	}
	ln.Close() // leaves the file behind
	ln, err = Listen(path)
	if err != nil {
		t.Fatalf("Listen on a stale socket: %v", err)
	}
	ln.Close()
	if _, err := Listen(strings.Repeat("x", maxPathLen+1)); !errors.Is(err, ErrLongPath) {
		t.Errorf("Listen on a long path = %v, want ErrLongPath", err)
	}
	regularFile := filepath.Join(testkit.SocketDir(t), "keys")
	if err := os.WriteFile(regularFile, []byte("keys"), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := Listen(regularFile); err == nil || !strings.Contains(err.Error(), "not a socket") {
		t.Errorf("Listen on a regular file = %v, want a \"not a socket\" error", err)
	}
	if text, _ := os.ReadFile(regularFile); string(text) != "keys" {
		t.Errorf("file contents after Listen = %q, want them unchanged", text)
	}
}

// TestTransport checks that a client gets a response while a server listens, and can tell when none
// does.
func TestTransport(t *testing.T) {
	path := filepath.Join(testkit.SocketDir(t), "s")
	get := func(path string) error {
		request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://anybody/", nil)
		if err != nil {
			t.Fatal(err)
		}
		response, err := Transport(path).RoundTrip(request)
		if err != nil {
			return err
		}
		return response.Body.Close()
	}
	if err := get(path); !IsUnreachable(err) {
		t.Errorf("request before Listen = %v, want an error that satisfies IsUnreachable", err)
	}
	ln, err := Listen(path)
	if err != nil {
		t.Fatal(err)
	}
	server := &http.Server{Handler: http.NotFoundHandler()}
	go server.Serve(ln)
	if err := get(path); err != nil {
		t.Errorf("request while the server listens: %v", err)
	}
	server.Close()
	if err := get(path); !IsUnreachable(err) {
		t.Errorf("request after Close = %v, want an error that satisfies IsUnreachable", err)
	}
	if err := get(strings.Repeat("x", maxPathLen+1)); !errors.Is(err, ErrLongPath) || IsUnreachable(err) {
		t.Errorf("request with a long path = %v, want ErrLongPath", err)
	}
}

// TestListenWithoutRoomBeside checks that Listen returns ErrLongPath if the socket's path fits, but
// the longer path of the temporary directory in which it is created does not.
func TestListenWithoutRoomBeside(t *testing.T) {
	dir := testkit.SocketDir(t)
	dir = filepath.Join(dir, strings.Repeat("d", maxPathLen-len(dir)-len("//s")))
	if err := os.Mkdir(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	if _, err := Listen(filepath.Join(dir, "s")); !errors.Is(err, ErrLongPath) {
		t.Errorf("Listen = %v, want ErrLongPath", err)
	}
	if left, err := os.ReadDir(dir); err != nil || len(left) > 0 {
		t.Errorf("ReadDir = %v, %v; want an empty directory", left, err)
	}
}
