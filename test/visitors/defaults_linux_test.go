package visitors

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/onelease/onelease/backend/servicetest"
	"github.com/onelease/onelease/plugins/proxy"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

// fetch returns the status and the ETag of a response.
func fetch(t *testing.T, client *http.Client, method, url, header string) (status int, tag string) {
	r := testkit.Must(http.NewRequestWithContext(t.Context(), method, url, nil))
	for line := range strings.Lines(header) {
		name, value, _ := strings.Cut(strings.TrimSpace(line), ": ")
		r.Header.Set(name, value)
	}
	response, err := client.Do(r)
	testkit.Check(t, err)
	defer response.Body.Close()
	io.CopyN(io.Discard, response.Body, 1)
	return response.StatusCode, response.Header.Get("Etag")
}

// TestTagsOfWebServers sends each request as a new visitor, to any of three backends that lack the site's keys.
func TestTagsOfWebServers(t *testing.T) {
	if !switches.On(switches.Tools) {
		t.Skip("needs nginx, Apache and ONELEASE_TEST=tools")
	}
	for _, server := range webServers {
		target := "http://" + server.start(t, writeDownload(t, fileTime))
		_, public := fetch(t, http.DefaultClient, "HEAD", target+"/image.iso", "")

		world := servicetest.Start(t, &proxy.Service{Target: target}, servicetest.Options{Cluster: true, Backends: 3})
		visit := func(method, header string) (int, string) {
			return fetch(t, world.Remote().Client(), method, "http://"+world.Address(80)+"/image.iso", header)
		}
		_, tag := visit("HEAD", "")
		showsTime := strings.Contains(tag, fmt.Sprintf("%x", fileTime.Unix())) || strings.Contains(tag, fmt.Sprintf("%x", fileTime.UnixMicro()))
		if !strings.HasPrefix(tag, `"`) || tag == public || showsTime {
			t.Fatalf("%s: ETag = %s, want a strong one that is unlike %s", server.name, tag, public)
		}

		for header, want := range map[string]int{
			"If-None-Match: " + tag:                 http.StatusNotModified,
			"Range: bytes=1-9\nIf-Range: " + tag:    http.StatusPartialContent,
			"Range: bytes=1-9\nIf-Match: " + tag:    http.StatusPartialContent,
			"If-None-Match: " + public:              http.StatusOK,
			"Range: bytes=1-9\nIf-Range: " + public: http.StatusOK,
			"If-Match: " + public:                   http.StatusPreconditionFailed,
		} {
			for _, method := range []string{"GET", "HEAD"} {
				if got, _ := visit(method, header); got != want {
					t.Errorf("%s: %s with %q = %d, want %d", server.name, method, header, got, want)
				}
			}
		}

		right, _ := visit("POST", "If-Match: "+public)
		if wrong, _ := visit("POST", `If-Match: "guess"`); right != wrong {
			t.Errorf("%s: POST with a right and a wrong guess = %d and %d, want the same", server.name, right, wrong)
		}
	}
}

func TestStatusPagesOfApache(t *testing.T) {
	if !switches.On(switches.Tools) {
		t.Skip("needs Apache and ONELEASE_TEST=tools")
	}
	address := webServers[1].start(t, writeDownload(t, fileTime))

	// The proxy for TCP filters nothing, and so shows that Apache accepts each spelling.
	for scheme, want := range map[string]string{"tcp://": "HTTP/1.1 200", "http://": "HTTP/1.1 404"} {
		world := servicetest.Start(t, &proxy.Service{Target: scheme + address}, servicetest.Options{})
		visitor := world.Remote()
		for target := range strings.FieldsSeq(`/server-status /server-status?auto /server-status/a //server-status /a/../server-status
			/%73erver%2dstatus /a/%2e%2e/server-status http://site.i2p/server-status /./server-info?list`) {
			if got, _ := send(t.Context(), visitor, world.Address(80), get(target)); !strings.HasPrefix(string(got), want) {
				t.Errorf("GET %s behind %s = %.30q, want %q", target, scheme, got, want)
			}
		}
	}
}
