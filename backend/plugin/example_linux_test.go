package plugin_test

import (
	"context"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"path/filepath"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/backend/plugin"
	"github.com/onelease/onelease/internal/confine"
	"github.com/onelease/onelease/test/embedded"
)

// greeter is the plugin's service. Its tagged fields are its settings.
type greeter struct {
	Greeting string `toml:"greeting" comment:"the text of the page"`
}

func (g *greeter) Serve(ctx context.Context, node backend.Node) error {
	return backend.HTTP(0, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintln(w, g.Greeting)
	})).Serve(ctx, node)
}

// A plugin is normally a separate program, whose main only calls backend.Serve. This example
// is both host and plugin: it acts as the plugin when it runs under the name "greeter".
func init() {
	if filepath.Base(os.Args[0]) == "greeter" {
		backend.Serve(&greeter{})
	}
}

// This example runs a plugin in a separate process, and fetches its page over a simulated I2P
// network. An operator would run the same plugin with "onelease simnet --plugin" or "onelease apply".
func Example() {
	dir, err := os.MkdirTemp("", "example")
	check(err)
	defer os.RemoveAll(dir)
	self, err := os.Executable()
	check(err)
	program := filepath.Join(dir, "greeter")
	check(os.Symlink(self, program))

	config := plugin.Config{Name: "greeter", Path: program, StartLimit: time.Minute, Settings: `greeting = "Hello from a plugin"`}
	config.Unconfined = !canConfine() // only so that the example runs on any kernel: omit this line
	service, err := plugin.New(config)
	check(err)

	network := embedded.Start(embedded.Config{})
	defer network.Close()
	node, err := onelease.Start(onelease.Config{Routers: network.Routers(), Service: service})
	check(err)
	defer node.Close()

	// Streams are refused until the plugin has started and opened its port.
	visitor := network.Remote().Client()
	for deadline := time.Now().Add(time.Minute); time.Now().Before(deadline); {
		var page *http.Response
		if page, err = visitor.Get("http://" + node.Destination().Base32() + "/"); err == nil {
			_, err = io.Copy(os.Stdout, page.Body)
			page.Body.Close()
			break
		}
	}
	check(err)
	// Output: Hello from a plugin
}

func check(err error) {
	if err != nil {
		log.Panic(err)
	}
}

func canConfine() bool { return confine.Works() }
