package embedded

import (
	"fmt"
	"html"
	"log/slog"
	"net/http"
	"time"

	"github.com/onelease/onelease/internal/fault/httpfault"
)

// addSite starts a remote with a small site and registers it under a host name. The site answers on
// every port, because programs that dial a host name often specify none.
func (n *Network) addSite(host string) {
	remote := n.Remote()
	n.SetName(host, remote.Destination().Hash())
	listener, err := remote.Stack().Listen(0)
	if err != nil {
		panic(fmt.Sprintf("embedded: %v", err)) // the port cannot be in use on a new remote
	}
	site := &http.Server{
		Handler:           httpfault.Handler(page(host), n.log),
		ReadHeaderTimeout: time.Minute,
		ErrorLog:          slog.NewLogLogger(n.log.Handler(), slog.LevelDebug),
	}
	n.sites.Go(func() { site.Serve(listener) }) // until the remote is closed
}

// page returns the handler of host's site.
func page(host string) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "text/html; charset=utf-8")
		fmt.Fprintf(w, "<!DOCTYPE html>\n<html><title>%[1]s</title><p>This is %[1]s, on an embedded network. You asked for %[2]s.</html>\n",
			host, html.EscapeString(r.URL.Path))
	})
}

// Close stops the network and everything on it.
func (n *Network) Close() {
	n.Network.Close()
	n.sites.Wait()
}
