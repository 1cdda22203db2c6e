package plugin

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"strings"
	"time"

	"github.com/onelease/onelease/backend"
)

// clientApp returns a plugin that connects to $TARGET, which is NETWORK!ADDRESS. It tells nobody why that has failed.
// Its versions are:
//
//	lazy    connects for the page /connect, and has its time zone at /zone
//	needy   connects for each page
//	eager   exits unless it can connect at its start
//	unready is unhealthy unless it can
func clientApp(version string) backend.Service {
	canConnect := func() bool {
		network, address, _ := strings.Cut(os.Getenv("TARGET"), "!")
		conn, err := net.Dial(network, address)
		return err == nil && conn.Close() == nil
	}
	if version == "eager" && !canConnect() {
		os.Exit(1)
	}

	handler := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case version == "needy" && !canConnect():
			w.WriteHeader(http.StatusInternalServerError)
		case r.URL.Path == "/connect":
			fmt.Fprint(w, canConnect())
		default:
			io.WriteString(w, os.Getenv("TZ")+time.Now().Format(" -0700"))
		}
	})
	return backend.ServiceFunc(func(ctx context.Context, node backend.Node) error {
		if version == "unready" && !canConnect() {
			backend.ReportHealth(node, errors.New("no database"))
		}
		return backend.HTTP(webPort, handler).Serve(ctx, node)
	})
}
