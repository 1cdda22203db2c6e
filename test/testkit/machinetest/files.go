package machinetest

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	mathrand "math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/onelease/onelease/test/testkit"
)

// fileContent returns a file that is the same on all machines, and that no proxy can compress.
func fileContent(size int64) io.Reader { return io.LimitReader(mathrand.NewChaCha8([32]byte{}), size) }

// serveFile sends as many bytes as the query asks for, as fast as they are taken. It needs no worker.
func (a *Application) serveFile(w http.ResponseWriter, r *http.Request) {
	a.m.w.checkRequest(a.m, a.site)
	a.m.update(func() { a.fileGets++ })

	size, _ := strconv.ParseInt(r.URL.RawQuery, 10, 64) // Visitor.GetFile has formatted it
	w.Header().Set("Content-Type", "application/octet-stream")
	w.Header().Set("Content-Length", r.URL.RawQuery)
	w.Header().Set("Accept-Ranges", "bytes")
	w.Header().Set("ETag", strconv.Quote(r.URL.RawQuery))
	io.Copy(w, fileContent(size))
}

// FileGets returns how many requests of Visitor.GetFile have reached the application.
func (a *Application) FileGets() (n int) {
	a.m.update(func() { n = a.fileGets })
	return n
}

// ErrWrongBytes means that a visitor has received bytes that its file does not have.
var ErrWrongBytes = errors.New("the visitor has received wrong bytes")

// GetFile downloads a file on one stream, and calls progress whenever a part has arrived. Its request has a long cookie
// that no log may contain; see also Machine.CheckSecrets.
func (v *Visitor) GetFile(ctx context.Context, s *Site, size int64, progress func()) error {
	cookie := rand.Text()
	v.w.mu.Lock()
	v.w.secrets = append(v.w.secrets, cookie)
	v.w.cookies = append(v.w.cookies, cookie)
	v.w.mu.Unlock()

	request := testkit.Must(http.NewRequestWithContext(ctx, http.MethodGet, fmt.Sprint("http://", s.Address(), filePath, "?", size), nil))
	request.Header.Set("Cookie", "session="+cookie+"; padding="+strings.Repeat("x", 3500))
	transport := &http.Transport{DialContext: v.host.DialContext}
	defer transport.CloseIdleConnections()
	response, err := transport.RoundTrip(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()

	file := fileContent(size)
	got, want := make([]byte, 8<<10), make([]byte, 8<<10)
	for {
		n, err := response.Body.Read(got)
		io.ReadFull(file, want[:n])
		if response.ContentLength != size || !bytes.Equal(got[:n], want[:n]) {
			return ErrWrongBytes
		}
		progress()
		if err == io.EOF {
			return nil
		} else if err != nil {
			return err
		}
	}
}

// CheckSecrets checks that no request of Visitor.GetFile is in a running machine's files, status or report.
func (m *Machine) CheckSecrets() {
	places := map[string][]byte{"status": []byte(m.Status()), "report": testkit.Must(json.Marshal(m.Report()))}
	for _, dir := range []string{m.Dir, m.memory} {
		filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
			if err == nil && entry.Type().IsRegular() {
				places[path], _ = os.ReadFile(path) // it may have been replaced meanwhile
			}
			return nil
		})
	}

	m.w.mu.Lock()
	defer m.w.mu.Unlock()
	for place, content := range places {
		for _, cookie := range m.w.cookies {
			if bytes.Contains(content, []byte(cookie)) {
				m.w.t.Errorf("%s of %s has a visitor's cookie", place, m.Name)
			}
		}
	}
}
