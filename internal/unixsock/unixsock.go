// Package unixsock creates Unix sockets that only the process's own user and root can connect to.
// That includes plugins on most kernels, so a CookieListener also requires a secret for some requests.
package unixsock

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"

	"github.com/onelease/onelease/internal/userfile"
)

// maxPathLen is the maximum length of a Unix socket path in bytes (unix(7)).
const maxPathLen = 107

// Errors returned by Listen and Transport. Callers match them to name the flag that must be
// changed.
var (
	ErrLongPath = fmt.Errorf("path, or a temporary path next to it, is longer than %d bytes: give a shorter one", maxPathLen)
	ErrInUse    = errors.New("another process is listening on this path: stop it, or give another path")
)

// Listen listens on a socket with mode 0600. The socket is created in a private directory and then
// moved to path, replacing any stale socket left by a crash. The caller must remove the file after
// closing the listener.
func Listen(path string) (net.Listener, error) { return listen(path, func() {}) }

// listen is like Listen, and calls prepare just before a socket appears in the file system.
func listen(path string, prepare func()) (net.Listener, error) {
	if n := mountOf(path); n != nil {
		return n.Listen(path)
	}
	if len(path) > maxPathLen {
		return nil, fmt.Errorf("socket %s: %w", path, ErrLongPath)
	}
	if conn, err := net.Dial("unix", path); err == nil {
		conn.Close()
		return nil, fmt.Errorf("socket %s: %w", path, ErrInUse)
	}
	if info, err := os.Lstat(path); err == nil && info.Mode().Type() != os.ModeSocket {
		return nil, userfile.Mistake(fmt.Errorf("socket %s: file exists and is not a socket: give another path", path))
	}
	// Keep the name short, since this path is subject to the same limit.
	private, err := os.MkdirTemp(filepath.Dir(path), ".c")
	if err != nil {
		return nil, fmt.Errorf("socket: %w", err)
	}
	defer os.RemoveAll(private)
	staged := filepath.Join(private, "s")
	if len(staged) > maxPathLen {
		return nil, fmt.Errorf("socket %s: %w", path, ErrLongPath)
	}
	ln, err := net.Listen("unix", staged)
	if err != nil {
		return nil, fmt.Errorf("socket: %w", err)
	}
	ln.(*net.UnixListener).SetUnlinkOnClose(false) // the socket is renamed below
	prepare()
	if err := errors.Join(os.Chmod(staged, 0o600), os.Rename(staged, path)); err != nil {
		return nil, errors.Join(fmt.Errorf("socket: %w", err), ln.Close())
	}
	return ln, nil
}

// Transport returns an HTTP transport that sends each request to the socket at path, regardless of
// the host in its URL. Requests fail with ErrLongPath if path is too long. Use IsUnreachable to
// recognise connection failures. Each request carries the socket's cookie, if that can be read.
func Transport(path string) http.RoundTripper {
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
		if n := mountOf(path); n != nil {
			return n.Dial(ctx, path)
		}
		if len(path) > maxPathLen {
			return nil, fmt.Errorf("socket %s: %w", path, ErrLongPath)
		}
		return new(net.Dialer).DialContext(ctx, "unix", path)
	}
	return cookieTransport{path, &http.Transport{DisableKeepAlives: true, DialContext: dial}}
}

// IsUnreachable reports whether err is a failure to connect: the socket does not exist, its process
// has exited, or it belongs to another user.
func IsUnreachable(err error) bool {
	var op *net.OpError
	return errors.As(err, &op) && op.Op == "dial"
}
