package samvisit

import (
	"bufio"
	"context"
	"errors"
	"io"
	"log"
	"net"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/samtest"
)

const (
	address = "aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaq.b32.i2p"
	page    = "HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nhello"
)

var allSteps = []string{Hello, Tunnels, Lookup, Stream, Reply, Page}

// site returns a Dial whose streams read a request for address, call respond, and close.
func site(respond func(net.Conn)) func(context.Context, string) (net.Conn, error) {
	return func(_ context.Context, dialed string) (net.Conn, error) {
		client, server := net.Pipe()
		go func() {
			defer server.Close()
			if request, err := http.ReadRequest(bufio.NewReader(server)); err == nil && request.Host == address && dialed == address {
				respond(server)
			}
		}()
		return client, nil
	}
}

func sends(response string) func(net.Conn) {
	return func(conn net.Conn) { io.WriteString(conn, response) }
}

func wantSteps(t *testing.T, r Result, last string) {
	t.Helper()
	var got []string
	for _, step := range r.Steps {
		got = append(got, step.Name)
	}
	if want := allSteps[:slices.Index(allSteps, last)+1]; !slices.Equal(got, want) {
		t.Errorf("steps = %v with the error %v, want %v", got, r.Err, want)
	}
}

// TestFetch also checks that each visit has new keys, and leaves no file and no log.
func TestFetch(t *testing.T) {
	switches.SkipUnlessSlow(t)
	t.Chdir(t.TempDir())
	var logged strings.Builder
	defer log.SetOutput(log.Writer())
	log.SetOutput(&logged)

	var mu sync.Mutex
	keys, streamsToPort := map[string]bool{}, 0
	samAddr := samtest.Bridge{Dial: site(sends(page)), Edit: func(command, reply string) string {
		mu.Lock()
		defer mu.Unlock()
		if strings.HasPrefix(command, "SESSION") {
			keys[reply] = true
		}
		if strings.HasPrefix(command, "STREAM") && strings.Contains(command, " TO_PORT=81 ") {
			streamsToPort++
		}
		return reply
	}}.Start(t)
	const visits = 2
	for range visits {
		r := Fetch(t.Context(), samAddr, address, 81)
		wantSteps(t, r, Page)
		if r.Err != nil || r.Status != http.StatusOK {
			t.Errorf("Fetch = %+v, want status 200", r)
		}
	}

	mu.Lock()
	defer mu.Unlock()
	if len(keys) != visits || streamsToPort != visits {
		t.Errorf("the router got %d keys and %d streams to port 81, want %d each", len(keys), streamsToPort, visits)
	}
	if files := testkit.Must(os.ReadDir(".")); len(files) > 0 || logged.Len() > 0 {
		t.Errorf("the visits left the files %v and the log %q, want neither", files, &logged)
	}
}

func TestRouterFails(t *testing.T) {
	secret := strings.Repeat("Ab~-", 200)
	for _, c := range []struct{ command, reply, step, want string }{
		{"HELLO", "HELLO REPLY RESULT=NOVERSION\n", Hello, "does not support"},
		{"HELLO", "HTTP/1.1 400 Bad Request\r\n\x1b[2J", Hello, `400 Bad Request\r\n\x1b`},
		{"HELLO", "", Hello, "EOF"},
		{"DEST", "DEST REPLY RESULT=I2P_ERROR\n", Hello, "parse keys"},
		{"SESSION", "SESSION STATUS RESULT=I2P_ERROR MESSAGE=\"no tunnels\"\n", Tunnels, "no tunnels"},
		{"SESSION", "SESSION STATUS DESTINATION=" + secret + " RESULT=OK\n", Tunnels, "STATUS ... RESULT"},
		{"SESSION", "SESSION STATUS RESULT=OK DESTINATION=", Tunnels, "incomplete reply"},
		{"NAMING", "NAMING REPLY RESULT=KEY_NOT_FOUND\n", Lookup, "Unable to resolve " + address},
		{"NAMING", "", Lookup, "EOF"},
		{"STREAM", "STREAM STATUS RESULT=CANT_REACH_PEER\n", Stream, "not reach peer"},
		{"STREAM", "", Stream, "closed the connection"},
	} {
		samAddr := samtest.Bridge{Edit: func(command, reply string) string {
			if strings.HasPrefix(command, c.command) {
				return c.reply
			}
			return reply
		}}.Start(t)
		r := Fetch(t.Context(), samAddr, address, 0)
		wantSteps(t, r, c.step)
		if r.Err == nil || !strings.Contains(r.Err.Error(), c.want) {
			t.Errorf("after the reply %.50q, error = %v, want one with %q", c.reply, r.Err, c.want)
		}
	}
}

// TestStreamClosesFirst checks the order that i2pd needs.
func TestStreamClosesFirst(t *testing.T) {
	switches.SkipUnlessSlow(t)
	t.Parallel()
	closed := make(chan string, 2)
	samAddr := samtest.Bridge{
		Dial: site(func(conn net.Conn) {
			sends(page)(conn)
			io.Copy(io.Discard, conn)
			closed <- "stream"
		}),
		SessionClosed: func() { closed <- "session" },
	}.Start(t)

	start := time.Now()
	testkit.Check(t, Fetch(t.Context(), samAddr, address, 0).Err)
	if first, took := <-closed, time.Since(start); first != "stream" || took < closeDelay {
		t.Errorf("the %s closed first, and the visit took %v; want the stream, and at least %v", first, took, closeDelay)
	}
	<-closed
}

func TestSiteFails(t *testing.T) {
	switches.SkipUnlessSlow(t)
	t.Parallel()
	for response, step := range map[string]string{"": Reply, page[:len(page)-1]: Page, "SSH-2.0-x\r\n": Page} {
		r := Fetch(t.Context(), samtest.Bridge{Dial: site(sends(response))}.Start(t), address, 0)
		wantSteps(t, r, step)
		if r.Err == nil || r.Status != 0 {
			t.Errorf("with the response %q, Fetch = %+v, want an error", response, r)
		}
	}
}

// TestSilence checks that each step can be abandoned while the router or the site does not answer.
func TestSilence(t *testing.T) {
	switches.SkipUnlessSlow(t)
	t.Parallel()
	commands := map[string]string{Hello: "HELLO", Tunnels: "SESSION", Lookup: "NAMING", Stream: "STREAM"}
	for _, step := range []string{Hello, Tunnels, Lookup, Stream, Reply} {
		ctx, cancel := context.WithCancel(t.Context())
		hang := func() {
			cancel()
			<-t.Context().Done()
		}
		samAddr := samtest.Bridge{Dial: site(func(net.Conn) { hang() }), Edit: func(command, reply string) string {
			if verb, _, _ := strings.Cut(command, " "); verb == commands[step] {
				hang()
			}
			return reply
		}}.Start(t)
		r := Fetch(ctx, samAddr, address, 0)
		wantSteps(t, r, step)
		if !errors.Is(r.Err, ErrTimeout) {
			t.Errorf("in step %s, error = %v, want ErrTimeout", step, r.Err)
		}
	}
}

func TestStepHasATimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		err := await(t.Context(), helloTimeout, func() error {
			<-t.Context().Done()
			return nil
		})
		if took := time.Since(start); !errors.Is(err, ErrTimeout) || took != helloTimeout {
			t.Errorf("await = %v after %v, want ErrTimeout after %v", err, took, helloTimeout)
		}
	})
}
