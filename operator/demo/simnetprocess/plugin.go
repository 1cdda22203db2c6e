package simnetprocess

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/backend/plugindata"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/simnet"
	"github.com/onelease/onelease/internal/confine"
	"github.com/onelease/onelease/internal/retry"
	"github.com/onelease/onelease/internal/tempdir"
	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/machine/serviceset"
	"github.com/onelease/onelease/machine/upprocess"
	"github.com/onelease/onelease/operator/demo"
	"github.com/onelease/onelease/operator/demo/embedded"
)

const (
	// PluginHost is a name for the plugin's site that the proxies know. Unlike its address, it is the same in each run.
	PluginHost = "plugin.i2p"
	// pollInterval is how often the plugin's files are checked. A change counts once it has lasted that long,
	// because a compiler may still be writing.
	pollInterval = 250 * time.Millisecond
	// drainLimit is short, so that a browser's idle connections keep no old version running.
	drainLimit = 2 * time.Second
)

// A Plugin is a plugin under development. It runs as in "onelease up", so a changed file is a release, with the
// same tests and the same care for its data.
type Plugin struct {
	// Service is the plugin, which runs by its Path.
	Service serviceset.Service
	// Dir, if set, keeps the plugin's data and address. The site's other state is always temporary, since it would
	// describe a network that no longer exists.
	Dir string
	// Logger gets the plugin's output, and Onelease's warnings.
	Logger *slog.Logger
}

// runPlugin serves the plugin on simulated stock routers until ctx is canceled, or its service returns. Those
// routers have tunnels within a second, and take no processor time while they are idle.
func (f *Config) runPlugin(ctx context.Context, out io.Writer) error {
	network := embedded.Start(embedded.Config{
		Members:       1,
		Link:          simnet.Link{Latency: f.Latency},
		Slow:          f.Slow,
		Seed:          f.Seed,
		Names:         demo.Names,
		PublicProfile: f.PublicProfile,
	})
	defer network.Close()
	temp, err := makeSiteDir()
	if err != nil {
		return err
	}
	defer temp.Remove()
	site := upprocess.Default()
	site.Dir = temp.Path()
	site.Embedded = network.Routers()
	site.Services = []serviceset.Service{f.Plugin.Service}
	lacksConfinement := !f.Plugin.Service.Unconfined && !confine.Works()
	if lacksConfinement {
		site.Services[0].Unconfined = true
	}
	site.DrainLimit = backend.Duration(drainLimit)
	site.Logger = slog.New(pluginLog{Handler: f.Plugin.Logger.Handler()})
	services := plugindata.ServicesDir(temp.Path())
	if f.Plugin.Dir != "" {
		services, err = keep(&site, f.Plugin.Dir)
		if err != nil {
			return fmt.Errorf("--dir: %w", err)
		}
	}

	files := watch(f.Plugin.Service.Path, f.Plugin.Service.SettingsFile)
	process, err := upprocess.Start(site)
	if err != nil {
		return err
	}
	if lacksConfinement {
		fmt.Fprintln(out, confine.UnconfinedNotice())
	}

	ctx, stop := context.WithCancel(ctx)
	defer stop()
	group, ctx := errgroup.WithContext(ctx)
	address := process.Sites()[0].Address()
	for _, addr := range f.Proxy {
		if err := serveProxy(ctx, group, addr, withPluginHost(network.Remote(), address)); err != nil {
			return errors.Join(err, process.Close())
		}
	}

	group.Go(func() error {
		defer stop()
		return process.Run(ctx, context.WithoutCancel(ctx))
	})
	group.Go(func() error {
		for !process.Watch().Ready() && !files.changed() {
			if !retry.Sleep(ctx, pollInterval) {
				return nil
			}
		}
		f.printUsage(out, services, address)
		reloadChanges(ctx, out, files, func() error {
			defer printNewCopies(out, process, process.DataCopies())
			return process.Reload(ctx, site)
		})
		return nil
	})
	return group.Wait()
}

// maxCacheDir leaves room for the control socket's path.
const maxCacheDir = 55

// makeSiteDir creates the site's temporary directory. It avoids /tmp unless $TMPDIR is set, since a confined plugin
// can create no file beside that directory.
func makeSiteDir() (*tempdir.Dir, error) {
	cache, err := os.UserCacheDir()
	if err == nil && os.Getenv("TMPDIR") == "" && len(cache) <= maxCacheDir {
		parent := filepath.Join(cache, "onelease")
		_ = os.MkdirAll(parent, 0o700) // Make reports a failure, or uses another parent
		if dir, err := tempdir.Make(parent, "simnet-"); err == nil {
			return dir, nil
		}
	}
	return tempdir.Make("", "onelease-simnet-")
}

// keep makes a site use the keys and the data in dir, and creates them if necessary. It returns the directory
// of the services. The names differ from those in a real site's directory, so that no mistake touches its files.
func keep(site *upprocess.Config, dir string) (string, error) {
	services, err := filepath.Abs(filepath.Join(dir, "simnet-services"))
	if err != nil {
		return "", err
	}
	if err := os.MkdirAll(services, 0o700); err != nil {
		return "", err
	}
	if err := os.Symlink(services, plugindata.ServicesDir(site.Dir)); err != nil {
		return "", err
	}

	site.Keys = filepath.Join(services, "site.dat")
	if userfile.Exists(site.Keys) {
		return services, nil
	}
	keys, err := i2p.GenerateKeys()
	if err != nil {
		return "", err
	}
	return services, i2p.WriteKeyFile(site.Keys, keys, i2p.KeyBinary)
}

// withPluginHost returns the visitor's dial function, which also knows PluginHost as a name for address.
func withPluginHost(visitor *embedded.Remote, address string) func(context.Context, string, string) (net.Conn, error) {
	return func(ctx context.Context, network, target string) (net.Conn, error) {
		if port, ok := strings.CutPrefix(target, PluginHost+":"); ok {
			target = address + ":" + port
		}
		return visitor.DialContext(ctx, network, target)
	}
}

func (f *Config) printUsage(out io.Writer, services, address string) {
	data := plugindata.Open(filepath.Join(services, f.Plugin.Service.Name)).Data()
	if f.Plugin.Dir == "" {
		data += " (removed at exit; --dir keeps it)"
	}
	fmt.Fprintf(out, "The plugin runs on a private network, and is reloaded when %s changes.\n", userfile.Quote(f.Plugin.Service.Path))
	fmt.Fprintf(out, "  URL         http://%s/\n  Address     %s\n", PluginHost, address)
	fmt.Fprintf(out, "  HTTP proxy  %s\n  Data        %s\n", strings.Join(f.Proxy, ", "), data)
	fmt.Fprintf(out, "Like real routers, the proxy sends the address as Host. A check of Origin needs %s in proxy.Filter's Names.\n", PluginHost)
}

// reloadChanges calls reload after each change of the files, until ctx is canceled.
func reloadChanges(ctx context.Context, out io.Writer, files *watcher, reload func() error) {
	for files.awaitChange(ctx) {
		fmt.Fprintln(out, "Reloading.")
		switch err := reload(); {
		case ctx.Err() != nil:
		case err != nil:
			fmt.Fprintf(out, "Not reloaded: %v\n", err)
		default:
			fmt.Fprintln(out, "Reloaded.")
		}
	}
}

// printNewCopies names the copies of the plugin's data, if they differ from those before.
func printNewCopies(out io.Writer, process *upprocess.Process, before []string) {
	for _, line := range process.DataCopies() {
		if !slices.Contains(before, line) {
			fmt.Fprintln(out, line)
		}
	}
}

// A watcher notices changes of files by polling, which also works for files that are replaced.
type watcher struct {
	paths  []string
	loaded []os.FileInfo // nil for a missing file
}

// watch returns a watcher of the paths that are not empty.
func watch(paths ...string) *watcher {
	w := &watcher{paths: slices.DeleteFunc(paths, func(path string) bool { return path == "" })}
	w.loaded = w.stat()
	return w
}

func (w *watcher) stat() (all []os.FileInfo) {
	for _, path := range w.paths {
		info, _ := os.Stat(path) // a compiler removes its output for a moment
		all = append(all, info)
	}
	return all
}

func isSameVersion(a, b os.FileInfo) bool {
	if a == nil || b == nil {
		return a == b
	}
	return os.SameFile(a, b) && a.ModTime().Equal(b.ModTime()) && a.Size() == b.Size() && a.Mode() == b.Mode()
}

func (w *watcher) changed() bool { return !slices.EqualFunc(w.stat(), w.loaded, isSameVersion) }

// awaitChange waits until the files have changed, all exist, and have settled. It returns false if ctx is
// canceled first.
func (w *watcher) awaitChange(ctx context.Context) bool {
	for previous := w.stat(); retry.Sleep(ctx, pollInterval); {
		current := w.stat()
		settled := slices.EqualFunc(current, previous, isSameVersion) && !slices.Contains(current, nil)
		if settled && !slices.EqualFunc(current, w.loaded, isSameVersion) {
			w.loaded = current
			return true
		}
		previous = current
	}
	return false
}

// A pluginLog passes on all lines about a service, and only the warnings and errors of other parts.
type pluginLog struct {
	slog.Handler
	isService bool
}

// Enabled implements slog.Handler.
func (h pluginLog) Enabled(ctx context.Context, level slog.Level) bool {
	return (h.isService || level >= slog.LevelWarn) && h.Handler.Enabled(ctx, level)
}

// WithAttrs implements slog.Handler.
func (h pluginLog) WithAttrs(attrs []slog.Attr) slog.Handler {
	namesService := slices.ContainsFunc(attrs, func(a slog.Attr) bool { return a.Key == "service" })
	return pluginLog{h.Handler.WithAttrs(attrs), h.isService || namesService}
}

// WithGroup implements slog.Handler.
func (h pluginLog) WithGroup(name string) slog.Handler {
	return pluginLog{h.Handler.WithGroup(name), h.isService}
}

var _ slog.Handler = pluginLog{}
