package netsim

import (
	"archive/zip"
	"bytes"
	"crypto/rand"
	"crypto/rsa"
	"crypto/sha512"
	"encoding/binary"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"sync"
	"time"

	"github.com/onelease/onelease/i2p/router/reseed"
	"github.com/onelease/onelease/test/testkit"
)

// A reseed bundle contains bundleSize routers, of which bundleFloodfills are floodfills. A router
// fetches two bundles.
const (
	bundleSize       = 77
	bundleFloodfills = 50
	signerName       = "reseed@simulated.invalid"
)

var signer = sync.OnceValue(func() *rsa.PrivateKey { return testkit.Must(rsa.GenerateKey(rand.Reader, 4096)) })

// SetSeedAge makes the reseed servers hand out bundles of the given age.
func (n *Network) SetSeedAge(age time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.seedAge = age
}

// reseedServers answers a Machine's HTTP requests in memory.
type reseedServers struct{ *Machine }

func (s reseedServers) config() *reseed.Config {
	return &reseed.Config{
		Servers: []string{"https://a.invalid/", "https://b.invalid/", "https://c.invalid/"},
		Signers: reseed.Signers{signerName: &signer().PublicKey}, Client: &http.Client{Transport: s},
	}
}

func (s reseedServers) RoundTrip(*http.Request) (*http.Response, error) {
	n := s.n
	n.mu.Lock()
	defer n.mu.Unlock()
	if !s.onlineLocked() {
		return nil, errUnreachable
	}
	createdAt := time.Now().Add(-n.seedAge)
	var content bytes.Buffer
	archive := zip.NewWriter(&content)
	for i := 0; i < bundleSize; {
		slots := len(n.slots)
		if i < bundleFloodfills {
			slots = len(n.floodfills)
		}
		if p := n.peerLocked(n.rand.IntN(slots)); p.listedAt(createdAt) {
			file := testkit.Must(archive.CreateHeader(&zip.FileHeader{Name: fmt.Sprintf("routerInfo-%d.dat", i)}))
			testkit.Must(file.Write(p.info(createdAt).Bytes()))
			i++
		}
	}
	if err := archive.Close(); err != nil {
		return nil, err
	}
	return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(bytes.NewReader(su3(content.Bytes(), createdAt)))}, nil
}

// su3 signs a zip file. Package reseed describes the format.
func su3(content []byte, createdAt time.Time) []byte {
	const headerSize, versionSize, rsa4096, contentReseed = 40, 16, 6, 3
	b := make([]byte, headerSize+versionSize)
	copy(b, "I2Psu3")
	b[9], b[13], b[15], b[27] = rsa4096, versionSize, byte(len(signerName)), contentReseed
	binary.BigEndian.PutUint16(b[10:], uint16(signer().Size()))
	binary.BigEndian.PutUint64(b[16:], uint64(len(content)))
	copy(b[headerSize:], strconv.FormatInt(createdAt.Unix(), 10))
	b = append(append(b, signerName...), content...)
	sum := sha512.Sum512(b)
	return append(b, testkit.Must(rsa.SignPKCS1v15(nil, signer(), 0, sum[:]))...)
}
