package plugin

import (
	"context"
	"log/slog"
	"net"
	"net/http"
	"sync/atomic"
	"testing"

	"github.com/onelease/onelease/test/testkit"
)

// A joiningNode gets the site's key after its plugin has started, as a cluster's backend does.
type joiningNode struct {
	*memNode
	hasJoined *atomic.Bool
}

func (joiningNode) HasFailover() bool { return true }

func (n joiningNode) TagKey() []byte {
	if !n.hasJoined.Load() {
		return nil
	}
	return []byte("the site's key")
}

// startTagged runs a plugin on a joiningNode, and returns a function that requests its ETag.
func startTagged(t *testing.T, hasJoined *atomic.Bool) (tag func() string) {
	node := joiningNode{newMemNode(t, slog.New(slog.DiscardHandler)), hasJoined}
	sup := testkit.Must(New(Config{Name: "site", Path: program(t, "http2"), StartLimit: testkit.HangLimit}))
	done := make(chan error)
	go func() { done <- sup.Serve(t.Context(), node) }()
	t.Cleanup(func() { <-done })

	client := &http.Client{Transport: &http.Transport{
		DisableKeepAlives: true,
		DialContext:       func(context.Context, string, string) (net.Conn, error) { return node.await(t, 80), nil },
	}}
	return func() string { return testkit.Must(client.Head("http://site.i2p/")).Header.Get("Etag") }
}

func TestPluginsOfASiteShareTheirTags(t *testing.T) {
	t.Parallel()
	var hasJoined atomic.Bool
	first, second := startTagged(t, &hasJoined), startTagged(t, &hasJoined)
	if tag := first(); tag == second() {
		t.Errorf("tag without a key = %q in both plugins, want random ones", tag)
	}

	hasJoined.Store(true)
	testkit.Until(t, "both plugins send the same tag", func() bool { return first() == second() })
}
