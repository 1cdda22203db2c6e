package plugins_test

import (
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/backend/plugin"
	"github.com/onelease/onelease/i2p/simnet"
	"github.com/onelease/onelease/internal/command"
	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/plugins/proxy"
	_ "github.com/onelease/onelease/plugins/runner"
	"github.com/onelease/onelease/test/embedded"
	"github.com/onelease/onelease/test/programs"
	"github.com/onelease/onelease/test/testkit"
)

// BenchmarkCommand requests pages of one server through the full path: a visitor's streaming stack, an in-memory network
// without delay, the site's stack, and the proxy. That runs in this process, or as the plugin of the key command. Each
// request has a new stream unless its name says otherwise.
func BenchmarkCommand(b *testing.B) {
	server := programs.Build(b, "test/notesserver")
	asCommand := testkit.Must(plugin.New(plugin.Config{Name: "app", Command: &command.Source{Args: []string{server}}, Dir: b.TempDir()}))
	proxied := startSite(b, &proxy.Service{Target: "unix:" + startServer(b, server)})
	commanded := startSite(b, asCommand)

	for _, load := range []struct {
		name        string
		size        int64
		keepsStream bool
	}{{"1kB", 1e3, false}, {"1kB-same-stream", 1e3, true}, {"100kB", 1e5, false}, {"20MB", 2e7, false}} {
		b.Run(load.name, func(b *testing.B) {
			viaProxy := timedRequest(b, proxied, load.size, load.keepsStream)
			viaCommand := timedRequest(b, commanded, load.size, load.keepsStream)

			var proxyTime, commandTime time.Duration
			for b.Loop() { // they take turns, so both meet the same load
				proxyTime += viaProxy()
				commandTime += viaCommand()
			}
			b.ReportMetric(0, "ns/op")
			b.ReportMetric(float64(proxyTime.Microseconds())/float64(b.N), "proxy-µs")
			b.ReportMetric(float64(commandTime.Microseconds())/float64(b.N), "command-µs")
			b.ReportMetric(float64(commandTime)/float64(proxyTime), "ratio")
		})
	}
}

// startServer runs the notes server, and returns its socket.
func startServer(b *testing.B, program string) string {
	socket := filepath.Join(testkit.SocketDir(b), "socket")
	cmd := exec.CommandContext(b.Context(), program)
	cmd.Env = []string{"SOCKET=" + socket}
	testkit.Check(b, cmd.Start())
	b.Cleanup(func() { cmd.Wait() })

	testkit.Until(b, "the server's socket", func() bool { return userfile.Exists(socket) })
	return socket
}

// A visitedSite is a site's address, and a client that reaches it.
type visitedSite struct {
	address string
	client  *http.Client
}

func startSite(b *testing.B, service backend.Service) visitedSite {
	network := embedded.Start(embedded.Config{Members: 1, Link: simnet.Link{Instant: true}})
	b.Cleanup(network.Close)

	keys := testkit.Keys(b)
	node := testkit.Must(onelease.Start(onelease.Config{Keys: keys, Routers: network.Routers(), Service: service, Logger: slog.New(slog.DiscardHandler)}))
	b.Cleanup(func() { node.Close() })
	return visitedSite{keys.Destination.Base32(), &http.Client{Transport: &http.Transport{DialContext: network.Remote().DialContext}}}
}

// timedRequest waits until a site serves, and returns a function that times one request.
func timedRequest(b *testing.B, site visitedSite, size int64, keepsStream bool) func() time.Duration {
	request := testkit.Must(http.NewRequest(http.MethodGet, fmt.Sprintf("http://%s/size?%d", site.address, size), nil))
	request.Close = !keepsStream

	get := func() bool {
		response, err := site.client.Do(request)
		if err != nil {
			return false
		}
		defer response.Body.Close()
		n, err := io.Copy(io.Discard, response.Body)
		return n == size && err == nil
	}
	testkit.Until(b, "the first page", get)

	return func() time.Duration {
		began := time.Now()
		if !get() {
			b.Fatal("a request has failed")
		}
		return time.Since(began)
	}
}
