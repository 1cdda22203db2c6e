package tour

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"strings"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/backend/pluginwire"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/atomicfile"
	"github.com/onelease/onelease/internal/confine"
	"github.com/onelease/onelease/internal/fault/httpfault"
)

const (
	// pluginArgument, followed by a version, makes the executable the demo's plugin.
	pluginArgument = "demo-plugin="

	downloadPath = "/download"
	downloadSize = 2 << 20
)

// definitionFormat has hints for a user who deploys another plugin.
const definitionFormat = `# For a plugin with data, let only one machine serve:
# one-at-a-time = ["west"]

[[service]]
%s
# settings = { title = "My site" }
# allow-network = true
`

// ServeIfPlugin runs the demo's plugin and exits, if a machine has started this process as that.
func ServeIfPlugin() {
	if len(os.Args) < 2 || os.Getenv(pluginwire.CookieKey) == "" {
		return
	}
	if version, ok := strings.CutPrefix(os.Args[1], pluginArgument); ok {
		backend.Serve(backend.HTTP(0, newHandler(version)), backend.ServeName("demo"), backend.ServeVersion(version))
	}
}

func greeting(version string) string { return "Hello from version " + version + "." }

func page(version string) string { return greeting(version) + "\n" }

func downloadContent() []byte {
	content := make([]byte, downloadSize)
	rand.NewChaCha8([32]byte{}).Read(content)
	return content
}

func newHandler(version string) http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /{$}", func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, page(version)) })
	mux.HandleFunc("GET "+downloadPath, serveDownload)
	return mux
}

func serveDownload(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("ETag", `"download"`) // only a download with a strong ETag continues on another machine
	http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(downloadContent()))
}

// A site is what the machines serve: keys, and the versions of an application.
type site struct {
	dir     *workDir
	hash    i2p.Hash
	servers []*http.Server // instead of plugins
}

func newSite(dir *workDir) (*site, error) {
	keys, err := i2p.GenerateKeys()
	if err != nil {
		return nil, err
	}
	return &site{dir: dir, hash: keys.Destination.Hash()}, i2p.WriteKeyFile(dir.join(keyFile), keys, i2p.KeyBinary)
}

func (s *site) address() string { return s.hash.Base32() }

// define creates a version of the application, writes its definition, and returns that.
func (s *site) define(version string) (definition string, err error) {
	create := s.writePlugin
	if s.dir.noPlugins != nil {
		create = s.startServer
	}
	service, err := create(version)
	if err != nil {
		return "", err
	}
	definition = fmt.Sprintf(definitionFormat, service)
	return definition, s.dir.write(definitionFile, definition)
}

// writePlugin writes a script whose interpreter is this executable. A link stands for that, since its own path may
// be too long for the line "#!", or contain spaces.
func (s *site) writePlugin(version string) (service string, err error) {
	link := s.dir.join(executableLink)
	if err := os.Symlink(s.dir.executable, link); err != nil && !errors.Is(err, fs.ErrExist) {
		return "", err
	}
	script := fmt.Appendf(nil, "#!%s %s%s\n", link, pluginArgument, version)
	service = fmt.Sprintf("path = %q", pluginFile)
	if !confine.Works() {
		service += "\nunconfined = true"
	}
	return service, atomicfile.Replace(s.dir.join(pluginFile), script, 0o700)
}

func (s *site) startServer(version string) (service string, err error) {
	ln, err := net.Listen("tcp", anyPort)
	if err != nil {
		return "", err
	}
	s.servers = append(s.servers, serveHTTP(ln, newHandler(version)))
	return fmt.Sprintf("builtin = \"proxy\"\nsettings = { target = \"http://%s\" }", ln.Addr()), nil
}

func (s *site) close() {
	for _, server := range s.servers {
		server.Close()
	}
}

// serveHTTP serves ln until the returned server is closed.
func serveHTTP(ln net.Listener, handler http.Handler) *http.Server {
	server := &http.Server{Handler: httpfault.Handler(handler, slog.Default()), ReadHeaderTimeout: time.Minute}
	go server.Serve(ln)
	return server
}
