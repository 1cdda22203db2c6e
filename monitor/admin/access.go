package admin

import (
	"cmp"
	"crypto/rand"
	"crypto/sha256"
	"crypto/subtle"
	"errors"
	"io/fs"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/onelease/onelease/cluster/dialer"
	"github.com/onelease/onelease/internal/atomicfile"
	"github.com/onelease/onelease/internal/userfile"
)

// TokenFile is the name of the file with the token that a node generates for a loopback address.
const TokenFile = "admin.token"

// probes are the paths that show no address.
var probes = []string{"/livez", "/readyz", "/chosen", "/metrics"}

// IsOpen reports whether a request is for a probe, the metrics or a file of the page. Any local program may
// have those. All others need a secret, since an application can be tricked into fetching them for a visitor.
func IsOpen(r *http.Request) bool { return slices.Contains(probes, r.URL.Path) || isPage(r) }

// TokenPath returns the path of the generated token of a node with that directory. A node without one uses the
// state directory of its systemd unit, or else its user's cache.
func TokenPath(dir string) string {
	cache, err := os.UserCacheDir()
	if err == nil {
		cache = filepath.Join(cache, "onelease")
	}

	path := filepath.Join(cmp.Or(dir, os.Getenv("STATE_DIRECTORY"), cache), TokenFile)
	if absolute, err := filepath.Abs(path); err == nil {
		return absolute
	}
	return path
}

// keepToken returns the token in a file, which it creates if necessary. If that fails, as on a full disk,
// the node must still start, so the result is a token that nobody knows.
func keepToken(path string, log *slog.Logger) string {
	generated := rand.Text() + rand.Text()
	err := os.MkdirAll(filepath.Dir(path), 0o700)
	if err == nil && !userfile.Exists(path) {
		err = atomicfile.New(path, []byte(generated+"\n"), 0o600)
	}

	var stored string
	if err == nil || errors.Is(err, fs.ErrExist) { // processes without a directory share the file
		stored, err = ReadToken(path)
	}
	if err != nil {
		log.Warn("the status page stays locked; fix or delete its token's file, and restart", "err", err)
		return generated
	}
	return stored
}

// withToken admits only the clients that present a configured token. The page's files are exempt, since they ask for it.
func withToken(next http.Handler, token string) http.Handler {
	return demandToken(next, token, isPage)
}

// withGeneratedToken protects a loopback address. It also requires a loopback address in the Host header, to keep
// the probes from web pages in a local browser whose host name resolves to this address.
func withGeneratedToken(next http.Handler, token string) http.Handler {
	guarded := demandToken(next, token, IsOpen)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !localHost(r.Host) {
			http.Error(w, "the Host header must be a loopback address", http.StatusForbidden)
			return
		}
		guarded.ServeHTTP(w, r)
	})
}

func demandToken(next http.Handler, token string, isExempt func(*http.Request) bool) http.Handler {
	want := sha256.Sum256([]byte("Bearer " + token))
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		got := sha256.Sum256([]byte(r.Header.Get("Authorization")))
		if subtle.ConstantTimeCompare(got[:], want[:]) == 1 || isExempt(r) {
			next.ServeHTTP(w, r)
			return
		}
		w.Header().Set("WWW-Authenticate", `Bearer realm="onelease"`)
		http.Error(w, "a token is required: Authorization: Bearer TOKEN", http.StatusUnauthorized)
	})
}

// localHost reports whether a request's Host, with or without a port, is a loopback address.
func localHost(host string) bool {
	if _, _, err := net.SplitHostPort(host); err != nil {
		host = net.JoinHostPort(strings.Trim(host, "[]"), "80")
	}
	return dialer.Loopback(host)
}
