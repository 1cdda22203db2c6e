// Command plugin-counter is a plugin that counts its HTTP visitors. Onelease starts it, passes it
// the browsers' connections, and restarts it if it exits. Try it on a private network:
//
//	go build -o counter ./examples/plugin-counter
//	onelease simnet --plugin ./counter
//	curl -x http://127.0.0.1:4444 http://plugin.i2p/
//
// The count is stored in the plugin's state directory, so it survives restarts and releases. Started by
// hand, the program prints its settings. docs/tutorial.md deploys a plugin with "onelease apply".
package main

import (
	"context"
	"fmt"
	"html/template"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"

	"github.com/onelease/onelease/backend"
)

func main() { backend.Serve(&counter{}, backend.ServeName("counter")) }

// counter is the service; its fields with tags are the plugin's settings.
type counter struct {
	Port  uint16 `toml:"port" comment:"I2P port; 0 is all"`
	Title string `toml:"title" comment:"title of the page"`
	File  string `toml:"file" comment:"absolute path of the file that stores the count; if empty, it is in the state directory"`

	log   *slog.Logger
	mu    sync.Mutex
	count int
}

// SetDefaults implements backend.Settings.
func (c *counter) SetDefaults() {
	if c.Title == "" {
		c.Title = "Welcome"
	}
}

// Check implements backend.Settings. An error is reported before the plugin becomes ready.
func (c *counter) Check() error {
	if c.File == "" {
		return nil
	}
	_, err := load(c.File)
	return err
}

// Serve implements backend.Service. When ctx is canceled, requests in progress are allowed to
// finish.
func (c *counter) Serve(ctx context.Context, node backend.Node) (err error) {
	c.SetDefaults()
	c.log = node.Logger()
	if c.File == "" {
		dir, err := backend.StateDirectory(ctx)
		if err != nil {
			return err
		}
		c.File = filepath.Join(dir, "count")
	}
	c.count, err = load(c.File)
	if err != nil {
		return err
	}
	return backend.HTTP(c.Port, http.HandlerFunc(c.page)).Serve(ctx, node)
}

func load(file string) (int, error) {
	b, err := os.ReadFile(file)
	if os.IsNotExist(err) {
		return 0, nil
	}
	if err != nil {
		return 0, fmt.Errorf("counter: setting file: %w", err)
	}
	n, err := strconv.Atoi(strings.TrimSpace(string(b)))
	if err != nil {
		return 0, fmt.Errorf("counter: setting file: %s holds no number", file)
	}
	return n, nil
}

var page = template.Must(template.New("").Parse(`<!DOCTYPE html>
<title>{{.Title}}</title>
<h1>{{.Title}}</h1>
<p>You are visitor number {{.Number}}.</p>
`))

func (c *counter) page(w http.ResponseWriter, r *http.Request) {
	if r.URL.Path != "/" {
		http.NotFound(w, r)
		return
	}
	page.Execute(w, map[string]any{"Title": c.Title, "Number": c.next()})
}

// next increments and returns the visitor count.
func (c *counter) next() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.count++
	if err := save(c.File, c.count); err != nil {
		c.log.Error("cannot save visitor count", "err", err)
	}
	return c.count
}

// save replaces the file atomically, so that it always holds either the old count or the new one.
func save(file string, n int) error {
	if err := os.WriteFile(file+".new", strconv.AppendInt(nil, int64(n), 10), 0o600); err != nil {
		return err
	}
	return os.Rename(file+".new", file)
}

var _ backend.Settings = (*counter)(nil)
