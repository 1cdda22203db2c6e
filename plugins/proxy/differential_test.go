package proxy

import (
	"fmt"
	"maps"
	"net/http"
	"os"
	"reflect"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

// allowedDifferences lists all ways in which an exchange through the proxy may differ from a direct one. Each
// function removes its difference, but only in the form that is described.
var allowedDifferences = []struct {
	what, why string
	remove    func(s *script, direct, proxied *outcome)
}{
	{
		"The headers of the two tables above are added, removed or rewritten.", "They could identify the machine, or deceive the target.",
		func(_ *script, direct, proxied *outcome) {
			deleteHeaders(direct.request.header, "X-Forwarded-For")
			deleteHeaders(proxied.request.header, headerHash, headerB32, headerB64)
			deleteHeaders(direct.response.header, "Date", "Server", "Last-Modified")
		},
	},
	{
		"A body may have a length instead of chunks or the reverse, and either connection may close.", "Each connection has its own framing.",
		func(_ *script, direct, proxied *outcome) {
			for _, pair := range [][2]http.Header{{direct.request.header, proxied.request.header}, {direct.response.header, proxied.response.header}} {
				deleteHeaders(pair[0], "Connection")
				deleteHeaders(pair[1], "Connection")
				if pair[0].Get("Content-Length") == "" {
					deleteHeaders(pair[1], "Content-Length")
				}
			}
		},
	},
	{
		"Text is compressed, and its strong `ETag` gets a suffix, which conditions other than `If-Range` lose again.", "I2P is slow.",
		func(s *script, direct, proxied *outcome) {
			h := proxied.response.header
			if h.Get("Content-Encoding") != "gzip" || direct.response.header == nil || !s.acceptsGzip {
				return
			}
			deleteHeaders(h, "Content-Encoding", "Content-Length", "Vary")
			deleteHeaders(direct.response.header, "Content-Length", "Accept-Ranges")
			direct.response.header.Set("Etag", gzipTag(s.tag))
		},
	},
	{
		"An `ETag` is encrypted, and decrypted again in conditions.", "It often is a file's time.",
		func(_ *script, direct, _ *outcome) {
			if tag := direct.response.header.Get("Etag"); tag != "" && tag != "as stored" {
				direct.response.header.Set("Etag", sealed(tag))
			}
		},
	},
	{
		"Informational responses other than 101 are dropped.", "The routers' HTTP proxies take the first header for the response.",
		func(_ *script, direct, _ *outcome) { direct.hints = 0 },
	},
	{
		"A request that breaks off may lose its last 4 KiB.", "They are still in a buffer. The target sees that the body is incomplete, or no request.",
		func(_ *script, direct, proxied *outcome) {
			d, p := direct.request, proxied.request
			if !d.whole && !p.whole && strings.HasPrefix(d.body, p.body) && len(d.body)-len(p.body) <= 4<<10 {
				proxied.request = d
			}
		},
	},
	{
		"A response that breaks off in its header becomes a 502.", "The visitor gets a page that explains the failure.",
		func(_ *script, direct, proxied *outcome) {
			if direct.response.line == "" && proxied.response.line == "502" {
				proxied.response = direct.response
			}
		},
	},
	{
		"In HTTP/1.0, a body of unknown length that breaks off resets the stream.", "A close would look like its end.",
		func(s *script, direct, proxied *outcome) {
			if s.proto == "HTTP/1.0" && !direct.response.whole && !proxied.response.whole {
				proxied.response = direct.response
			}
		},
	},
}

func deleteHeaders(h http.Header, names ...string) {
	for _, name := range names {
		h.Del(name)
	}
}

// TestSameAsDirect sends generated exchanges directly and through the proxy, and compares what the client and
// the target see, and when.
func TestSameAsDirect(t *testing.T) {
	switches.SkipUnlessSlow(t)
	keys := testkit.Keys(t)
	for seed := range uint64(600) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newScript(seed)
				direct, proxied := s.run(t, nil), s.run(t, keys)
				for _, d := range allowedDifferences {
					d.remove(s, &direct, &proxied)
				}

				if delay := proxied.firstByte - direct.firstByte; direct.response.line != "" && delay > slowBodyDelay+flushInterval {
					t.Errorf("the response began %v later through the proxy", delay)
				}
				proxied.firstByte = direct.firstByte
				if !reflect.DeepEqual(direct, proxied) {
					t.Errorf("script:  %v\ndirect:  %v\nproxied: %v", s, direct, proxied)
				}
			})
		})
	}
}

func TestDifferencesAreDocumented(t *testing.T) {
	table := "| difference | reason |\n|---|---|\n"
	for _, d := range allowedDifferences {
		table += "| " + d.what + " | " + d.why + " |\n"
	}
	if !strings.Contains(string(testkit.Must(os.ReadFile("../../docs/services.md"))), table+"\n") {
		t.Errorf("docs/services.md lacks this table:\n%s", table)
	}
}

// TestDownloadsResume checks the validators that clients resume by: a browser's tag, and apt's date.
func TestDownloadsResume(t *testing.T) {
	file := testkit.TempFile(t, "data.txt", strings.Repeat("1,2,3\n", 400_000), 0o644)
	target := startTarget(t, func(w http.ResponseWriter, r *http.Request) {
		maps.Copy(w.Header(), http.Header{"Etag": {`"v1"`}, "Content-Type": {"text/csv"}})
		http.ServeFile(w, r, file)
	})
	w := newWorld(t, &Service{Target: target.URL, FileDates: true})
	first, _ := w.get("/", acceptGzip)
	for _, name := range []string{"Etag", "Last-Modified"} {
		validator := first.Header.Get(name)
		if got, _ := w.get("/", acceptGzip, "Range: bytes=100-", "If-Range: "+validator); validator == "" || got.StatusCode != http.StatusPartialContent {
			t.Errorf("resuming by %s %q: status %d, want 206", name, validator, got.StatusCode)
		}
	}
}
