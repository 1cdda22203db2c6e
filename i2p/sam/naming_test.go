package sam

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/onelease/onelease/i2p"
)

// An optionsRouter is a fakeRouter that also returns the options of its peer's LeaseSet.
type optionsRouter struct {
	*fakeRouter
	options i2p.Mapping
}

func (h optionsRouter) LookupOptions(ctx context.Context, name string) (i2p.Destination, i2p.Mapping, error) {
	if name == "lost.i2p" {
		return h.peer, nil, fmt.Errorf("lost: %w", ResultLeaseSetNotFound)
	}
	d, err := h.Lookup(ctx, name)
	return d, h.options, err
}

var service = i2p.Mapping{"_smtp._tcp": "1 86400 0 0 25 bbbb.b32.i2p", "a": "b"}

// TestNamingReplyWithOptions checks that the reply omits options that do not fit into a line or
// that would change its meaning.
func TestNamingReplyWithOptions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := optionsRouter{newFakeRouter(t), i2p.Mapping{"k=v": "x", "n": "a\nb", "": "x", "s p": "x", "q": `say "x"`, "\xff": "x", "long": strings.Repeat("x", 250)}}
		for i := range 60 {
			h.options[fmt.Sprintf("z%02d", i)] = strings.Repeat("z", 250)
		}
		k := attachLineClient(t, dial(newTestServer(t, h)), "a", "")
		k.send("NAMING LOOKUP NAME=peer.i2p OPTIONS=true\n")
		got := k.expect("NAMING REPLY RESULT=OK NAME=peer.i2p OPTIONS=true VALUE=" + h.peer.Base64() + " OPTION:long=*")
		if len(got) > MaxLine || !strings.Contains(got, ` OPTION:q="say \"x\""`) || !strings.Contains(got, " OPTION:z05=zz") || strings.Count(got, "OPTION:") < 10 {
			t.Errorf("reply has %d bytes, want at most MaxLine with options q, z05 and at least 10 in total: %.200s", len(got), got)
		}
		for _, bad := range []string{"k=v", "OPTION:n", "OPTION:=", "OPTION:s", "\xff"} {
			if strings.Contains(got, bad) {
				t.Errorf("reply contains %q, want it omitted", bad)
			}
		}
		k.send("NAMING LOOKUP NAME=lost.i2p OPTIONS=true\n")
		k.expect("NAMING REPLY RESULT=LEASESET_NOT_FOUND NAME=lost.i2p OPTIONS=true MESSAGE=*")
		k.send("NAMING LOOKUP NAME=" + h.peer.Base64() + " OPTIONS=true\n")
		k.expect("NAMING REPLY RESULT=OK NAME=" + h.peer.Base64() + " OPTIONS=true VALUE=*")
		k.send("NAMING LOOKUP OPTIONS=true\n")
		k.expect("NAMING REPLY RESULT=INVALID_KEY*")
	})
}

func TestClientLookupOptions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := optionsRouter{newFakeRouter(t), service}
		c := connect(t, newTestServer(t, h), ClientConfig{})
		for range 2 { // a concurrent plain lookup must not cause the options to be lost
			plain := make(chan error, 1)
			go func() {
				_, err := c.Lookup(t.Context(), "peer.i2p")
				plain <- err
			}()
			d, options, err := c.LookupOptions(t.Context(), "peer.i2p")
			if err != nil || d != h.peer || !maps.Equal(options, service) {
				t.Errorf("LookupOptions = %v, %v; want the peer with options %v", options, err, service)
			}
			if err := <-plain; err != nil {
				t.Errorf("Lookup without options: %v", err)
			}
		}
		if _, _, err := c.LookupOptions(t.Context(), "lost.i2p"); !errors.Is(err, ResultLeaseSetNotFound) {
			t.Errorf("LookupOptions(lost.i2p) error = %v, want ResultLeaseSetNotFound", err)
		}
	})
}

// TestClientLookupOptionsOfOldServer checks that LookupOptions works with an old server, which
// answers it like a lookup without options.
func TestClientLookupOptionsOfOldServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newFakeRouter(t)
		c := connect(t, newTestServer(t, h), ClientConfig{})
		if d, options, err := c.LookupOptions(t.Context(), "peer.i2p"); err != nil || d != h.peer || options != nil {
			t.Errorf("LookupOptions = %v, %v; want the peer with nil options", options, err)
		}
	})
}

func TestBadNamesFailOnlyTheirLookup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newFakeRouter(t)
		c := connect(t, newTestServer(t, h), ClientConfig{})
		for _, size := range []int{maxName, maxName + 1, MaxLine - 30, MaxLine, 5 << 20} {
			for _, filler := range []string{"a", "\xff", "\n"} {
				if _, err := c.Lookup(t.Context(), strings.Repeat(filler, size-4)+".i2p"); err == nil || len(err.Error()) > 1000 {
					t.Errorf("lookup of %d times %q = %.100v, want a short error", size, filler, err)
				}
				if _, err := c.Lookup(t.Context(), "peer.i2p"); err != nil {
					t.Fatalf("lookup after one of %d times %q = %v, want nil", size, filler, err)
				}
			}
		}
	})
}

// TestNamingReplyFitsIntoLine checks the reply to a client that sends a name of any length.
func TestNamingReplyFitsIntoLine(t *testing.T) {
	for size := MaxLine - 500; size <= MaxLine; size++ {
		name := strings.Repeat("a", size)
		reply := AppendNamingReply(nil, name, Named{}, errors.New(name))
		if len(reply) > MaxLine || (size < MaxLine-400 && !strings.Contains(string(reply), name)) {
			t.Fatalf("reply for a name of %d bytes has %d, want at most %d, and the whole name if that fits", size, len(reply), MaxLine)
		}
	}
}
