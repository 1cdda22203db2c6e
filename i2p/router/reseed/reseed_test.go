package reseed

import (
	"archive/zip"
	"bytes"
	"crypto"
	"crypto/rsa"
	"crypto/sha512"
	"crypto/x509"
	"encoding/binary"
	"encoding/pem"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path"
	"path/filepath"
	"strconv"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
)

const signerName = "test@example.i2p"

// signer is a throwaway signing key.
var signer = func() *rsa.PrivateKey {
	b, err := os.ReadFile("testdata/signer.pem")
	if err != nil {
		panic(err)
	}
	p, _ := pem.Decode(b)
	k, err := x509.ParsePKCS8PrivateKey(p.Bytes)
	if err != nil {
		panic(err)
	}
	return k.(*rsa.PrivateKey)
}()

var testSigners = Signers{signerName: &signer.PublicKey}

func routerInfo(t testing.TB, network int) *i2p.RouterInfo {
	t.Helper()
	keys, err := i2p.GenerateRouterKeys()
	if err != nil {
		t.Fatal(err)
	}
	ri, err := i2p.SignRouterInfo(i2p.RouterInfo{Published: time.Now(), Options: i2p.Mapping{"netId": strconv.Itoa(network)}}, keys)
	if err != nil {
		t.Fatal(err)
	}
	return ri
}

// archive returns a zip file with the given contents.
func archive(t testing.TB, files ...[]byte) []byte {
	t.Helper()
	var b bytes.Buffer
	z := zip.NewWriter(&b)
	for i, f := range files {
		w, err := z.Create(fmt.Sprintf("routerInfo-%d.dat", i))
		if err != nil {
			t.Fatal(err)
		}
		w.Write(f)
	}
	if err := z.Close(); err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

// seal returns an su3 file with the given content and creation time.
func seal(t testing.TB, content []byte, made time.Time) []byte {
	t.Helper()
	version := fmt.Appendf(nil, "%d\x00\x00\x00\x00\x00\x00", made.Unix())
	b := append([]byte(magic), 0, signatureType, 2, 0, 0, byte(len(version)), 0, byte(len(signerName)))
	b = binary.BigEndian.AppendUint64(b, uint64(len(content)))
	b = append(b, 0, fileTypeZip, 0, contentReseed)
	b = append(b, make([]byte, 12)...)
	b = append(append(append(b, version...), signerName...), content...)
	sum := sha512.Sum512(b)
	signature, err := rsa.SignPKCS1v15(nil, signer, crypto.Hash(0), sum[:])
	if err != nil {
		t.Fatal(err)
	}
	return append(b, signature...)
}

// serve starts a server for the file, and returns it with its request counter.
func serve(t *testing.T, file []byte, status int) (*httptest.Server, *int) {
	t.Helper()
	requests := new(int)
	s := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		*requests++
		if r.URL.Path != "/i2pseeds.su3" || r.URL.RawQuery != "netid=99" || r.UserAgent() != "Wget/1.11.4" || r.Header.Get("Accept-Encoding") != "" {
			t.Errorf("request for %v with headers %v, want it to look like a stock router's", r.URL, r.Header)
		}
		w.WriteHeader(status)
		w.Write(file)
	}))
	t.Cleanup(s.Close)
	return s, requests
}

func TestFetch(t *testing.T) {
	// Two servers have one router in common, and a third is broken. Invalid routers must be
	// skipped.
	common, one, two := routerInfo(t, 99), routerInfo(t, 99), routerInfo(t, 99)
	forged := bytes.Clone(two.Bytes())
	forged[len(forged)-1]++
	valid, _ := serve(t, seal(t, archive(t, common.Bytes(), one.Bytes(), forged, make([]byte, 10_000_000), routerInfo(t, 2).Bytes()), time.Now()), 200)
	other, _ := serve(t, seal(t, archive(t, common.Bytes(), two.Bytes()), time.Now()), 200)
	broken, requests := serve(t, nil, 503)
	client := valid.Client()
	client.Transport.(*http.Transport).DisableCompression = true
	cfg := Config{
		Network: 99, Signers: testSigners, Client: client, Logger: slog.New(slog.DiscardHandler),
		Servers: []string{valid.URL + "/", broken.URL + "/", other.URL + "/"},
	}
	infos, err := Fetch(t.Context(), cfg)
	if err != nil || len(infos) != 3 || *requests != 1 {
		t.Errorf("Fetch returned %d RouterInfos after %d requests to the broken server, error %v; want 3 after 1", len(infos), *requests, err)
	}
	cfg.Servers = cfg.Servers[1:2]
	if _, err := Fetch(t.Context(), cfg); err == nil {
		t.Error("Fetch from only the broken server succeeded, want an error")
	}
}

func TestRedirects(t *testing.T) {
	file := seal(t, archive(t, routerInfo(t, 99).Bytes()), time.Now())
	other, requests := serve(t, file, 200)
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch dir, _ := path.Split(r.URL.Path); dir {
		case "/moved/":
			http.Redirect(w, r, "/file", http.StatusFound)
		case "/loop/":
			http.Redirect(w, r, r.URL.Path, http.StatusFound)
		case "/plain/":
			http.Redirect(w, r, "http://"+r.Host+"/file", http.StatusFound)
		case "/other/":
			http.Redirect(w, r, other.URL, http.StatusFound)
		default:
			w.Write(file)
		}
	}))
	defer server.Close()
	for dir, want := range map[string]bool{"/moved/": true, "/loop/": false, "/plain/": false, "/other/": false} {
		cfg := Config{Network: 99, Signers: testSigners, Client: server.Client(), Logger: slog.New(slog.DiscardHandler), Servers: []string{server.URL + dir}}
		if _, err := Fetch(t.Context(), cfg); (err == nil) != want || *requests > 0 {
			t.Errorf("Fetch from %s = %v with %d requests to another server, want success = %v and none", dir, err, *requests, want)
		}
	}
}

func TestReadFile(t *testing.T) {
	ri := routerInfo(t, 99)
	content := archive(t, ri.Bytes())
	file := seal(t, content, time.Now())
	changed := bytes.Clone(file)
	changed[100]++
	for name, c := range map[string]struct {
		file    []byte
		signers Signers
		want    error
	}{
		"good":           {file, testSigners, nil},
		"changed":        {changed, testSigners, ErrSignature},
		"unknown signer": {file, nil, ErrSignature},
		"old":            {seal(t, content, time.Now().Add(-31*24*time.Hour)), testSigners, ErrOld},
		"truncated":      {file[:len(file)-1], testSigners, ErrFormat},
		"no zip":         {seal(t, []byte("text"), time.Now()), testSigners, ErrFormat},
		"too large":      {seal(t, make([]byte, maxFile), time.Now()), testSigners, ErrFormat},
		"empty":          {nil, testSigners, ErrFormat},
	} {
		path := filepath.Join(t.TempDir(), "i2pseeds.su3")
		if err := os.WriteFile(path, c.file, 0o600); err != nil {
			t.Fatal(err)
		}
		infos, err := ReadFile(path, Config{Network: 99, Signers: c.signers})
		if !errors.Is(err, c.want) || (err == nil && (len(infos) != 1 || infos[0].Hash() != ri.Hash())) {
			t.Errorf("%s: ReadFile returned %d RouterInfos, error %v; want error %v", name, len(infos), err, c.want)
		}
	}
}

// A refuser is an HTTP transport that fails the test on any request.
type refuser struct{ t *testing.T }

func (r refuser) RoundTrip(request *http.Request) (*http.Response, error) {
	r.t.Errorf("unexpected request for %v", request.URL)
	return nil, http.ErrNotSupported
}

// TestPublicServersAreRefused checks that neither a test nor a router of a private network contacts
// the public servers.
func TestPublicServersAreRefused(t *testing.T) {
	cfg := Config{Client: &http.Client{Transport: refuser{t}}, Logger: slog.New(slog.DiscardHandler)}
	for _, network := range []int{0, 99} {
		cfg.Network = network
		if _, err := Fetch(t.Context(), cfg); !errors.Is(err, ErrPrivate) {
			t.Errorf("network %d: Fetch = %v, want ErrPrivate", network, err)
		}
	}
}

func TestDefaultSigners(t *testing.T) {
	all := DefaultSigners()
	if len(all) < 10 {
		t.Errorf("%d default signers, want at least 10", len(all))
	}
	for name, key := range all {
		if key.Size() != signatureSize {
			t.Errorf("%s has a key of %d bytes, want %d", name, key.Size(), signatureSize)
		}
	}
}

func FuzzParse(f *testing.F) {
	file := seal(f, archive(f, routerInfo(f, 99).Bytes()), time.Now())
	f.Add(file, false)
	f.Add(file[:headerSize], false)
	f.Add(archive(f, []byte("x")), true)
	f.Fuzz(func(t *testing.T, b []byte, sign bool) {
		if sign { // b is only the content
			if len(b) > 1<<16 {
				return
			}
			b = seal(t, b, time.Now())
		}
		_, _ = Parse(b, testSigners, 99)
	})
}
