package plugin

import (
	"context"
	"net"
	"net/http"
	"testing"

	"github.com/onelease/onelease/internal/testkit"
)

func (*memNode) TagKey() []byte { return []byte("the site's key") }

func TestProcessesOfASiteShareTheirTags(t *testing.T) {
	var tags []string
	for range 2 {
		r := start(t, Config{Path: program(t, "http2")})
		transport := &http.Transport{
			DisableKeepAlives: true,
			DialContext:       func(context.Context, string, string) (net.Conn, error) { return r.node.await(t, 80), nil },
		}
		response := testkit.Must((&http.Client{Transport: transport}).Head("http://site.i2p/"))
		tags = append(tags, response.Header.Get("Etag"))
		r.stop()
	}

	if tags[0] != tags[1] || len(tags[0]) <= len(`"v1"`) {
		t.Errorf("tags of two processes = %q, want the same encrypted one", tags)
	}
}
