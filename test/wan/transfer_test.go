//go:build linux

package wan

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"time"
)

// pacingInterval is the time between the writes of a transfer with a fixed rate.
const pacingInterval = 200 * ms

var errCorrupt = errors.New("received bytes differ from those sent")

// content is the incompressible data that all transfers carry, repeated as needed.
var content = func() []byte {
	b := make([]byte, 1<<20)
	rand.Read(b)
	return b
}()

// A contentReader is a Reader of size bytes of content. Unless rate is 0, it is limited to rate
// bytes per second.
type contentReader struct{ size, rate, offset int }

func (s *contentReader) Read(b []byte) (int, error) {
	n := min(len(b), s.size-s.offset)
	if n == 0 {
		return 0, io.EOF
	}
	if s.rate > 0 {
		time.Sleep(pacingInterval)
		n = min(n, s.rate/int(time.Second/pacingInterval))
	}
	n = copy(b[:n], content[s.offset%len(content):])
	s.offset += n
	return n, nil
}

// A transferMeter is the receiving end of a transfer. It verifies the bytes and times their
// arrival.
type transferMeter struct {
	mu       sync.Mutex
	bytes    int
	arrivals []time.Time
}

func (m *transferMeter) Write(b []byte) (int, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for i, c := range b {
		if c != content[(m.bytes+i)%len(content)] {
			return 0, errCorrupt
		}
	}
	m.bytes += len(b)
	m.arrivals = append(m.arrivals, time.Now())
	return len(b), nil
}

func (m *transferMeter) received() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.bytes
}

// longestPause returns the longest gap between arrivals that ended after since, including the gap
// from the last arrival until now.
func (m *transferMeter) longestPause(since time.Time) (longest time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	end := time.Now()
	for i := len(m.arrivals) - 1; i >= 0 && !end.Before(since); i-- {
		longest, end = max(longest, end.Sub(m.arrivals[i])), m.arrivals[i]
	}
	return longest
}

// An originServer is a site's web server.
type originServer struct {
	uploads    sync.Map // meters by path
	requested  sync.Map // the paths of the pages' files for which a request has arrived
	compresses bool     // whether it compresses the text of the whole page
}

func (o *originServer) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if m, ok := o.uploads.LoadAndDelete(r.URL.Path); ok {
		if _, err := io.Copy(m.(*transferMeter), r.Body); err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
		}
		return
	}
	if strings.HasPrefix(r.URL.Path, pagePrefix) {
		o.requested.Store(r.URL.Path, true)
		servePage(w, r, o.compresses)
		return
	}
	var body contentReader
	if _, err := fmt.Sscanf(r.URL.Path, "/%d/%d", &body.size, &body.rate); err != nil {
		http.NotFound(w, r)
		return
	}
	w.Header().Set("Content-Type", "application/octet-stream")
	w.Header().Set("Content-Length", strconv.Itoa(body.size))
	_, _ = io.Copy(flusher{w}, &body) // the visitor reports errors
}

type flusher struct{ http.ResponseWriter }

func (f flusher) Write(b []byte) (int, error) {
	defer f.ResponseWriter.(http.Flusher).Flush()
	return f.ResponseWriter.Write(b)
}

type direction string

const (
	download direction = "download"
	upload   direction = "upload"
)

// transfer moves body between the visitor and a site. It returns nil if all of it arrived at m.
func (v *visitor) transfer(ctx context.Context, s *site, d direction, body contentReader, m *transferMeter) (err error) {
	if d == download {
		err = get(ctx, v.client, s.url("/%d/%d", body.size, body.rate), m)
	} else {
		path := "/" + rand.Text()
		s.origin.uploads.Store(path, m)
		err = post(ctx, v.client, s.url("%s", path), body)
	}
	if err == nil && m.received() != body.size {
		return io.ErrUnexpectedEOF
	}
	return err
}

func get(ctx context.Context, client *http.Client, url string, to io.Writer) error {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return err
	}
	return roundTrip(client, request, to)
}

func post(ctx context.Context, client *http.Client, url string, body contentReader) error {
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, url, &body)
	if err != nil {
		return err
	}
	request.ContentLength = int64(body.size)
	return roundTrip(client, request, io.Discard)
}

func roundTrip(client *http.Client, request *http.Request, to io.Writer) error {
	response, err := client.Transport.RoundTrip(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("status %s", response.Status)
	}
	_, err = io.Copy(to, response.Body)
	return err
}
