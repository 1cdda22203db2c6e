package released_test

import (
	"bytes"
	"encoding/json"
	"net"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router/link"
	"github.com/onelease/onelease/internal/memconn"
	"github.com/onelease/onelease/test/released/linkscript"
	"github.com/onelease/onelease/test/released/releases"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/linktest"
)

func transcript(t *testing.T, release string) linkscript.Transcript {
	return readJSON[linkscript.Transcript](t, release+"/link/transcript.json")
}

// eachPeer runs a subtest for each release that may run beside this one.
func eachPeer(t *testing.T, test func(t *testing.T, release string)) {
	for _, release := range releases.Since("0.13") {
		t.Run(release.String(), func(t *testing.T) { test(t, release.String()) })
	}
}

// releasedPeer exchanges keepalives on conn as the release does, and delivers all other frames. If
// timeout is not 0, it closes conn after that long without a frame.
func releasedPeer(conn net.Conn, timeout time.Duration) <-chan linkscript.Frame {
	frames := make(chan linkscript.Frame, 100)
	go func() {
		for range time.Tick(250 * time.Millisecond) {
			if _, err := conn.Write(linkscript.Frame{Kind: "."}.Bytes()); err != nil {
				return
			}
		}
	}()
	go func() {
		defer close(frames)
		defer conn.Close()
		for {
			if timeout > 0 {
				conn.SetReadDeadline(time.Now().Add(timeout))
			}
			switch f, err := linkscript.ReadFrame(conn); {
			case err != nil:
				return
			case f.Kind == "?":
				conn.Write(f.Bytes())
			case !f.IsKeepalive():
				frames <- f
			}
		}
	}()
	return frames
}

// matches reports whether got matches the recorded frame. A JSON body may have additional keys, and
// different values for the keys in varying.
func matches(got, recorded linkscript.Frame, varying ...string) bool {
	if got.Kind != recorded.Kind || got.Session != recorded.Session {
		return false
	}
	var have, want map[string]json.RawMessage
	if json.Unmarshal(recorded.Body, &want) != nil || json.Unmarshal(got.Body, &have) != nil {
		return bytes.Equal(got.Body, recorded.Body)
	}
	for key, value := range want {
		if have[key] == nil || (!slices.Contains(varying, key) && !bytes.Equal(have[key], value)) {
			return false
		}
	}
	return true
}

// unreadKeys has the key that 0.13 sends in a kind of frame, but never reads.
var unreadKeys = map[string]string{"O": "Length", "o": "Exact"}

func withoutUnreadKey(f linkscript.Frame) linkscript.Frame {
	var body map[string]json.RawMessage
	key, hasOne := unreadKeys[f.Kind]
	if !hasOne || json.Unmarshal(f.Body, &body) != nil {
		return f
	}

	delete(body, key)
	f.Body = testkit.Must(json.Marshal(body))
	return f
}

// reportsTunnels reports whether the router sends f whenever its tunnels change.
func reportsTunnels(f linkscript.Frame) bool { return f.Kind == "T" || f.Kind == "c" || f.Kind == "d" }

// TestLinkToReleasedRouter checks that the current client sends what the released client sent, and
// understands the released router's replies.
func TestLinkToReleasedRouter(t *testing.T) {
	eachPeer(t, testLinkToReleasedRouter)
}

func testLinkToReleasedRouter(t *testing.T, release string) {
	synctest.Test(t, func(t *testing.T) {
		recorded := transcript(t, release)
		time.Sleep(time.Until(recorded.At))
		client, router := memconn.Pair("router")
		result := make(chan error)
		go func() { result <- linkscript.Run(t.Context(), client, recorded.LeaseSet) }()
		frames := releasedPeer(router, time.Second)
		for _, f := range recorded.Frames {
			if !f.FromClient {
				router.Write(f.Bytes())
				continue
			}

			if got := <-frames; !matches(got, withoutUnreadKey(f), "Version") {
				t.Errorf("the client sent %s %q, want %s %q", got.Kind, got.Body, f.Kind, f.Body)
				break
			}
		}
		router.Close()
		if err := <-result; err != nil {
			t.Error(err)
		}
		time.Sleep(time.Second) // let the keepalive goroutine exit
	})
}

// TestLinkFromReleasedClient checks that the current router answers the released client as the
// released router did.
func TestLinkFromReleasedClient(t *testing.T) {
	t.Parallel()
	eachPeer(t, testLinkFromReleasedClient)
}

func testLinkFromReleasedClient(t *testing.T, release string) {
	t.Parallel()
	_, access := linktest.Serve(t.Context(), t, privateNetwork(t), "a")
	conn, err := access.Dial(t.Context())
	testkit.Check(t, err)
	defer conn.Close()
	conn.SetDeadline(time.Now().Add(testkit.HangLimit))
	frames := releasedPeer(conn, 0)
	var lease []byte // set once there are tunnels in both directions
	next := func() linkscript.Frame {
		f, ok := <-frames
		if !ok {
			t.Fatal("connection closed while waiting for a frame")
		}
		if f.Kind == "T" && f.Body[0] > 0 && len(f.Body) > i2p.Lease2Size {
			lease = f.Body[1:][:i2p.Lease2Size]
		}
		return f
	}
	for i, f := range transcript(t, release).Frames {
		switch {
		case f.Kind == "C":
			return // the rest is valid only on the recorded network
		case f.FromClient:
			for i > 0 && lease == nil {
				next()
			}
			if f.Kind == "S" {
				copy(f.Body, lease)
			}
			conn.Write(f.Bytes())
		case !reportsTunnels(f):
			got := next()
			for reportsTunnels(got) {
				got = next()
			}
			varying := []string{"Version", "Router", "Peers", "In", "Out"}
			switch f.Kind {
			case "R":
				copy(f.Body[:4], got.Body) // the tunnel's number
			case "o":
				if f.Session != 1 {
					varying = append(varying, "Resumed") // clients ignore it if the frame has an error
				}
			case "a":
				varying = append(varying, "Error") // clients compare the error text only in "o" frames
			}
			if !matches(got, withoutUnreadKey(f), varying...) {
				t.Fatalf("the router sent %s %q, want %s %q", got.Kind, got.Body, f.Kind, f.Body)
			}
		}
	}
}

// TestAccessFile checks that a released access file yields the same TLS key, so that both versions
// accept each other.
func TestAccessFile(t *testing.T) {
	t.Parallel()
	eachRelease(t, testAccessFile)
}

func testAccessFile(t *testing.T, release string) {
	t.Parallel()
	access, err := link.ReadAccess(filepath.Join(copyOf(t, release+"/router"), "router.access"))
	testkit.Check(t, err)
	if access.Address != "127.0.0.1:7670" {
		t.Errorf("Address = %q, want 127.0.0.1:7670", access.Address)
	}
	access.Address = "127.0.0.1:0"
	ln, err := access.Listen()
	testkit.Check(t, err)
	defer ln.Close()
	go func() {
		if conn, err := ln.Accept(); err == nil {
			conn.Read(make([]byte, 1))
			conn.Close()
		}
	}()
	access.Address = ln.Addr().String()
	conn, err := access.Dial(t.Context())
	testkit.Check(t, err)
	defer conn.Close()
	if !linkscript.ServerKey(conn).Equal(transcript(t, release).ServerKey) {
		t.Error("the router's TLS key has changed")
	}
}
