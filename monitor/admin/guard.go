package admin

import (
	"fmt"
	"log/slog"
	"net"
	"net/http"

	"github.com/onelease/onelease/cluster/dialer"
)

// Guard protects a handler on a listener that the caller has opened. It applies to each request the
// rules that Open applies to an address: a client that is not local needs TLS and the token. The
// token may be empty. One is then generated as for a node without a directory: see TokenPath.
func Guard(next http.Handler, token string, log *slog.Logger) (http.Handler, error) {
	var onSocket, onTCP http.Handler
	switch {
	case token == "":
		onSocket = next
		path := TokenPath("")
		onTCP = withGeneratedToken(next, keepToken(path, log))
		log.Info("status page protected", "token-file", path)
	case len(token) < MinToken:
		return nil, fmt.Errorf("token has %d characters, want %d or more", len(token), MinToken)
	default:
		onSocket = withToken(next, token)
		onTCP = onSocket
	}

	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch _, unix := r.Context().Value(http.LocalAddrContextKey).(*net.UnixAddr); {
		case unix:
			onSocket.ServeHTTP(w, r)
		case dialer.Loopback(r.RemoteAddr) || (r.TLS != nil && token != ""):
			onTCP.ServeHTTP(w, r)
		default:
			http.Error(w, "a client that is not on the loopback needs TLS and a token", http.StatusForbidden)
		}
	}), nil
}
