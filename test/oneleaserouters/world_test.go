package oneleaserouters

import (
	"archive/zip"
	"bytes"
	"context"
	"crypto"
	"crypto/rand"
	"crypto/rsa"
	"crypto/sha512"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/binary"
	"encoding/pem"
	"fmt"
	"math/big"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/i2p/router/link"
	"github.com/onelease/onelease/machine/backendprocess"
	"github.com/onelease/onelease/monitor/admin"
	"github.com/onelease/onelease/test/i2pd"
	"github.com/onelease/onelease/test/programs"
)

func TestMain(m *testing.M) { os.Exit(i2pd.Main(m)) }

// A testNetwork has three "onelease router" processes in a network of stock routers.
type testNetwork struct {
	t       testing.TB
	program string
	reseed  string // path of the file that describes the private network
	net     *i2pd.Network
	routers []*oneleaseRouter
}

// An oneleaseRouter is an "onelease router" process.
type oneleaseRouter struct {
	*i2pd.Process
	world   *testNetwork
	dir     string
	address string
}

// names holds the names of the routers, in order.
var names = []string{"a", "b", "c"}

// newWorld starts the routers, which join the network through a reseed server.
func newWorld(t testing.TB, cfg i2pd.Config) *testNetwork {
	i2pd.Require(t)
	w := &testNetwork{t: t, program: programs.Build(t, "cmd/onelease")}
	w.net = i2pd.Start(t, cfg)
	infos, err := w.net.RouterInfos()
	if err != nil {
		t.Fatal(err)
	}
	w.reseed = reseedServer(t, infos)
	for _, name := range names {
		dir := filepath.Join(t.TempDir(), name)
		r := &oneleaseRouter{
			Process: i2pd.NewProcess("onelease router "+name, dir+".log"), world: w,
			dir: dir, address: fmt.Sprintf("%v:20000", i2pd.NewAddr(t)),
		}
		w.routers = append(w.routers, r)
		r.launch()
		t.Cleanup(func() {
			r.Kill()
			if t.Failed() {
				t.Logf("last output of %v: %q", r, r.LastWords(30))
			}
		})
	}
	for _, r := range w.routers {
		r.awaitReady()
	}
	return w
}

func (r *oneleaseRouter) launch() {
	r.world.t.Helper()
	// The router carries no transit tunnels. Otherwise a visitor whose own tunnel passed through
	// the killed router would have to wait for its own router to notice.
	cmd := exec.Command(r.world.program, "router", "--dir", r.dir, "--network", r.world.reseed, "--address", r.address, "--bandwidth", "1000000", "--share", "-1")
	cmd.Env = append(os.Environ(), "SSL_CERT_FILE="+filepath.Join(filepath.Dir(r.world.reseed), webCertificate))
	if err := r.Launch(cmd); err != nil {
		r.world.t.Fatal(err)
	}
}

// awaitReady waits until the router's status reports that it has tunnels.
func (r *oneleaseRouter) awaitReady() {
	r.world.t.Helper()
	ctx, cancel := context.WithTimeout(r.world.t.Context(), 2*time.Minute)
	defer cancel()
	client := admin.Client{Addr: admin.Unix + backendprocess.ControlPath(r.dir)}
	err := r.Await(ctx, "become ready", func() error {
		report, err := client.Report(ctx)
		if err == nil && !report.Ready {
			err = fmt.Errorf("not ready: %v", report.Checks)
		}
		return err
	})
	if err != nil {
		r.world.t.Fatal(err)
	}
}

// startSite starts a Destination on the routers, with tunnels of the given length.
func (w *testNetwork) startSite(dir string, length int, handler http.Handler) *onelease.Node {
	w.t.Helper()
	cfg := onelease.Config{Dir: dir, Service: service(handler)}
	for i, r := range w.routers {
		access, err := link.ReadAccess(filepath.Join(r.dir, "router.access"))
		if err != nil {
			w.t.Fatal(err)
		}
		cfg.Routers = append(cfg.Routers, onelease.Router{Name: names[i], Own: &onelease.OwnRouter{Dial: access.Dial, Length: length}})
	}
	node, err := onelease.Start(cfg)
	if err != nil {
		w.t.Fatal(err)
	}
	w.t.Cleanup(func() { _ = node.Close() })
	return node
}

// webCertificate is the file with the reseed server's certificate.
const webCertificate = "server.crt"

// reseedServer serves the RouterInfos in a signed file, as the public reseed servers do. It
// returns the path of a file that describes the network.
func reseedServer(t testing.TB, infos [][]byte) string {
	const name = "test@example.i2p"
	key, err := rsa.GenerateKey(rand.Reader, 4096)
	if err != nil {
		t.Fatal(err)
	}
	file := signedSU3(t, infos, name, key)
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write(file) }))
	t.Cleanup(server.Close)
	template := x509.Certificate{SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: name}, NotAfter: time.Now().Add(time.Hour)}
	der, err := x509.CreateCertificate(rand.Reader, &template, &template, &key.PublicKey, key)
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	for name, text := range map[string][]byte{
		webCertificate: pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}),
		"signer.crt":   pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}),
		"network.toml": fmt.Appendf(nil, "id = 99\nreseed = [\"%s/\"]\nsigners = [\"signer.crt\"]\n", server.URL),
	} {
		if err := os.WriteFile(filepath.Join(dir, name), text, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return filepath.Join(dir, "network.toml")
}

// signedSU3 returns an su3 file, as described in the "Updates" specification.
func signedSU3(t testing.TB, infos [][]byte, name string, key *rsa.PrivateKey) []byte {
	var content bytes.Buffer
	archive := zip.NewWriter(&content)
	for i, info := range infos {
		f, err := archive.Create(fmt.Sprintf("routerInfo-%d.dat", i))
		if err == nil {
			_, err = f.Write(info)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	if err := archive.Close(); err != nil {
		t.Fatal(err)
	}
	version := fmt.Appendf(nil, "%-16d", time.Now().Unix())
	version = bytes.ReplaceAll(version, []byte(" "), []byte{0})
	b := append([]byte("I2Psu3\x00\x00"), 0, 6, 2, 0, 0, byte(len(version)), 0, byte(len(name)))
	b = binary.BigEndian.AppendUint64(b, uint64(content.Len()))
	b = append(b, 0, 0, 0, 3)
	b = append(append(append(append(b, make([]byte, 12)...), version...), name...), content.Bytes()...)
	sum := sha512.Sum512(b)
	signature, err := rsa.SignPKCS1v15(nil, key, crypto.Hash(0), sum[:])
	if err != nil {
		t.Fatal(err)
	}
	return append(b, signature...)
}
