package released_test

import (
	"fmt"
	"go/ast"
	"go/doc/comment"
	"go/parser"
	"go/token"
	"go/types"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/onelease/onelease/test/programs"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

// commonVariables declares the names that any sample may use without declaring them.
const commonVariables = `
	ctx context.Context; err error; dir, name string; log *slog.Logger; listener net.Listener; mutual *tls.Config
	data, garlic, packet, signed []byte; keys *i2p.Keys; lease i2p.Lease; secret [32]byte; key uint64
	destination, hash i2p.Hash; changed, publish func([]i2p.Lease); message i2np.Message
	handler http.Handler; h *host.Host; node backend.Node; service backend.Service; routers []onelease.Router`

// transportVariables are those of the samples of a router's transports.
const transportVariables = `peer *i2p.RouterInfo; info func() *i2p.RouterInfo; receive func(i2p.Hash, i2np.Message); `

// sampleVariables declares the further names that the samples of a package or a page use. They hide the common ones.
var sampleVariables = map[string]string{
	"backend":                        `expireOldPosts func()`,
	"backend/backendtest":            `packet sam.Packet`,
	"backend/delegate":               `frontends []host.Frontend`,
	"backend/host":                   `myService backend.Service`,
	"backend/ownership":              `addrs []string; tls = mutual; begin func(ownership.Ownership); end func()`,
	"balancer":                       `store *raftstate.Store; grpcServer *grpc.Server`,
	"balancer/controlplane":          `secret *keystore.Secret; token = controlplane.JoinConfig{}.Token`,
	"balancer/keystore":              ``,
	"balancer/solo":                  ``,
	"docs/go-api.md":                 `node *onelease.Node; app http.Handler; t *testing.T; home http.HandlerFunc`,
	"frontend/stock/guest":           `template func() (frontend.Config, error); name func(*x509.Certificate) (string, error); dial func(context.Context) (net.Conn, error); serveBalancer func(context.Context, net.Conn) error`,
	"frontend/stock/guest/guesttest": ``,
	"i2p/datagram":                   `payload []byte`,
	"i2p/endpoint":                   `sessions *ratchet.Sessions; user endpoint.User; router endpoint.Router; remote i2p.Hash`,
	"i2p/i2cp":                       `sign func(context.Context) ([]byte, error); handler i2cp.Handler; keys []i2cp.PrivateKey; peer i2p.Destination`,
	"i2p/payload":                    ``,
	"i2p/ratchet":                    `sessions *ratchet.Sessions; copied map[uint64][]byte; private *ecdh.PrivateKey; number uint64; peerLeaseSet *i2p.LeaseSet2; cloves []ratchet.Clove`,
	"i2p/router":                     `receive func(*tunnel.Inbound, i2np.Message); garlic i2np.Message`,
	"i2p/router/i2np":                `token uint32; now time.Time; frame []byte`,
	"i2p/router/link":                `router *router.Router; dialled net.Conn; spec i2p.TunnelSpec; receive func([]byte)`,
	"i2p/router/netdb":               `keys *i2p.RouterKeys; pool *tunnel.Pool; route func() (netdb.Route, error)`,
	"i2p/router/ntcp2":               transportVariables + `keys *i2p.RouterKeys; transportKeys ntcp2.Keys; ports []netip.AddrPort; body []byte`,
	"i2p/router/peers":               ``,
	"i2p/router/privatenet":          ``,
	"i2p/router/reseed":              ``,
	"i2p/router/ssu2":                transportVariables + `keys ssu2.Keys; at netip.AddrPort; identity *i2p.RouterKeys`,
	"i2p/router/transport":           transportVariables + `closed func(i2p.Hash, error); tcp, udp transport.Transport`,
	"i2p/router/tunnel":              `r tunnel.Router; keys *i2p.RouterKeys; receive func(*tunnel.Inbound, i2np.Message); from i2p.Hash; garlic i2np.Message`,
	"i2p/sam":                        `router sam.Router; packet sam.Packet; peer i2p.Destination`,
	"i2p/simnet":                     `dest i2p.Destination`,
	"i2p/streaming":                  `origin datagram.Origin; link streaming.Link; destination i2p.Destination`,
	"monitor":                        `config onelease.Config`,
	"raftstate":                      `leader *raftstate.Store`,
	"raftstate/ledger":               `store *raftstate.Store`,
	"raftstate/ledger/ledgertest":    ``,
	"raftstate/statepb":              ``,
}

// otherImports has the packages of other modules that samples use.
var otherImports = []string{
	"context", "crypto/ecdh", "crypto/tls", "crypto/x509", "encoding/binary", "fmt", "io", "log/slog", "net", "net/http",
	"net/netip", "os", "os/signal", "syscall", "testing", "testing/synctest", "time",
	"google.golang.org/grpc", "google.golang.org/grpc/credentials/insecure", "google.golang.org/grpc/health",
	"google.golang.org/grpc/health/grpc_health_v1",
}

var (
	// goSample matches Go code, unlike the drawings, tables and commands that comments also have.
	goSample = regexp.MustCompile(`:=|\w\.[A-Z]\w*\(|^type `)
	// omission matches "..." where it stands for fields or statements.
	omission    = regexp.MustCompile(`(?m)(, |\{ |^\s*)\.\.\.`)
	declaration = regexp.MustCompile(`^(func|type) `)
	fencedGo    = regexp.MustCompile("(?s)```go\n(.*?)```")
	// notAFault matches the errors that any fragment of a function has.
	notAFault = regexp.MustCompile(`declared and not used|imported (as \w+ )?and not used`)
)

// A sample is a piece of Go code in the documentation.
type sample struct {
	place string // the key of sampleVariables
	file  string
	code  string
}

// TestSamplesCompile type-checks the code in the page on the Go API, and in the comments of the supported packages
// and of those in sampleVariables. The samples of other packages are sketches.
func TestSamplesCompile(t *testing.T) {
	switches.SkipUnlessSlow(t)
	t.Parallel()
	paths := slices.Clone(otherImports)
	samples := pageSamples("docs/go-api.md")
	for _, importPath := range importablePackages(t) {
		dir := strings.TrimPrefix(strings.TrimPrefix(importPath, module), "/")
		_, isListed := sampleVariables[dir]
		if !isListed && strings.Contains(packageComment(dir), unsupported) {
			continue
		}
		paths = append(paths, importPath)
		samples = append(samples, commentSamples(dir)...)
	}
	imports := programs.Importer(t, paths)
	if len(samples) < 50 {
		t.Errorf("found %d samples, want at least 50", len(samples))
	}

	for _, s := range samples {
		for _, err := range s.check(paths, imports) {
			t.Errorf("a sample in %s does not compile: %v\n%s", s.file, err, s.code)
		}
	}

	wrong := sample{code: `f, err := frontend.New(frontend.Config{Publishes: true})`}
	if len(wrong.check(paths, imports)) == 0 {
		t.Errorf("%s compiles, want an error", wrong.code)
	}
}

func pageSamples(page string) (samples []sample) {
	text := testkit.Must(os.ReadFile(filepath.Join("../..", page)))
	for _, match := range fencedGo.FindAllSubmatch(text, -1) {
		samples = append(samples, sample{place: page, file: page, code: string(match[1])})
	}
	return samples
}

// commentSamples returns the samples in the comments of the package in dir, which is relative to the module.
func commentSamples(dir string) (samples []sample) {
	for _, file := range testkit.Must(filepath.Glob(filepath.Join("../..", dir, "*.go"))) {
		if strings.HasSuffix(file, "_test.go") {
			continue
		}
		syntax := testkit.Must(parser.ParseFile(token.NewFileSet(), file, nil, parser.ParseComments))
		for _, group := range syntax.Comments {
			for _, block := range new(comment.Parser).Parse(group.Text()).Content {
				if code, ok := block.(*comment.Code); ok && goSample.MatchString(code.Text) && !strings.Contains(code.Text, "->") {
					samples = append(samples, sample{place: dir, file: path.Join(dir, filepath.Base(file)), code: code.Text})
				}
			}
		}
	}
	return samples
}

// source returns a file that has the sample, and imports the packages at paths.
func (s sample) source(paths []string) string {
	var file strings.Builder
	fmt.Fprintln(&file, "package sample")
	for _, path := range paths {
		fmt.Fprintf(&file, "import %q\n", path)
	}
	fmt.Fprintf(&file, "var (%s)\n", commonVariables)

	code := omission.ReplaceAllString(s.code, "$1")
	if declaration.MatchString(code) {
		file.WriteString(code)
	} else {
		fmt.Fprintf(&file, "func _() (_ error) {\nvar (%s)\n{\n%s}\nreturn\n}", sampleVariables[s.place], code)
	}
	return file.String()
}

// check returns the compiler's errors for the sample.
func (s sample) check(paths []string, imports types.Importer) (errs []error) {
	files := token.NewFileSet()
	syntax, err := parser.ParseFile(files, "sample.go", s.source(paths), 0)
	if err != nil {
		return []error{err}
	}

	config := types.Config{Importer: imports, Error: func(err error) {
		if !notAFault.MatchString(err.Error()) {
			errs = append(errs, err)
		}
	}}
	config.Check("sample", files, []*ast.File{syntax}, nil)
	return errs
}
