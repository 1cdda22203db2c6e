package backend_test

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/backend"
)

// TestEarlyResponseKeepsTheBody checks that a handler that responds first still gets the whole body,
// whatever its framing and size, and although it pauses.
func TestEarlyResponseKeepsTheBody(t *testing.T) {
	respondsFirst := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		result := make(chan string)
		go func() { // as a reverse proxy's transport does
			n, err := io.Copy(io.Discard, r.Body)
			result <- fmt.Sprint(n, err)
		}()
		time.Sleep(time.Second)
		w.(http.Flusher).Flush()
		io.WriteString(w, <-result)
	})
	const parts = 4
	for _, partSize := range []int{100, 200_000} {
		data := strings.Repeat("x", partSize)
		for name, framing := range map[string]struct{ header, part, end string }{
			"length":  {"Content-Length: " + strconv.Itoa(parts*partSize), data, ""},
			"chunked": {"Transfer-Encoding: chunked", fmt.Sprintf("%x\r\n%s\r\n", partSize, data), "0\r\n\r\n"},
		} {
			t.Run(fmt.Sprint(name, partSize), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					r := newRig(t, nil)
					defer r.stop()
					defer r.serve(backend.HTTP(80, respondsFirst))()
					conn := r.dial(r.net.NewRemote(0, false), 80)
					defer conn.Close()

					io.WriteString(conn, "POST / HTTP/1.1\r\nHost: x\r\n"+framing.header+"\r\n\r\n")
					for range parts {
						time.Sleep(2 * backend.RefusedBodyTimeout)
						io.WriteString(conn, framing.part)
					}
					io.WriteString(conn, framing.end)

					response, err := http.ReadResponse(bufio.NewReader(conn), nil)
					if err != nil {
						t.Fatal(err)
					}
					got, _ := io.ReadAll(response.Body)
					if want := fmt.Sprint(parts*partSize, nil); string(got) != want {
						t.Errorf("the handler read %q, want %q", got, want)
					}
				})
			})
		}
	}
}

func TestConnectionOutlastsAnUnreadBody(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, nil)
		defer r.stop()
		defer r.serve(backend.HTTP(80, http.NotFoundHandler()))()
		conn := r.dial(r.net.NewRemote(0, false), 80)
		defer conn.Close()

		in := bufio.NewReader(conn)
		for i := range 3 {
			io.WriteString(conn, "POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 5\r\n\r\nhello")
			response, err := http.ReadResponse(in, nil)
			if err != nil || response.StatusCode != http.StatusNotFound {
				t.Fatalf("response %d = %v, %v; want status 404", i, response, err)
			}
			io.Copy(io.Discard, response.Body)
		}
	})
}

func TestEarlierReadDeadlineApplies(t *testing.T) {
	for own, want := range map[time.Duration]time.Duration{20 * time.Second: 20 * time.Second, time.Hour: backend.BodyStallTimeout} {
		withRequest(t, halfPost, func(w http.ResponseWriter, r *http.Request) {
			began := time.Now()
			http.NewResponseController(w).SetReadDeadline(began.Add(own))
			io.ReadAll(r.Body)
			fmt.Fprint(w, time.Since(began).Round(time.Second))
		}, wantPage(want.String()))
	}
}

func wantPage(want string) func(*testing.T, net.Conn) {
	return func(t *testing.T, conn net.Conn) {
		if got, err := readPage(conn); got != want || err != nil {
			t.Errorf("response = %.60q, %v; want %.60q", got, err, want)
		}
	}
}

func TestReadDeadlineCanBeRemoved(t *testing.T) {
	withRequest(t, halfPost, func(w http.ResponseWriter, r *http.Request) {
		for _, deadline := range []time.Time{time.Now().Add(time.Second), {}} {
			http.NewResponseController(w).SetReadDeadline(deadline)
			part, _ := io.ReadAll(r.Body)
			fmt.Fprintf(w, "%s;", part)
		}
	}, func(t *testing.T, conn net.Conn) {
		time.Sleep(time.Minute)
		io.WriteString(conn, "rest")
		wantPage("half;rest;")(t, conn)
	})
}

func TestCutBodyNeverReachesEOF(t *testing.T) {
	withRequest(t, halfPost, func(w http.ResponseWriter, r *http.Request) {
		io.ReadAll(r.Body)
		_, err := io.ReadAll(r.Body)
		fmt.Fprint(w, err)
	}, func(t *testing.T, conn net.Conn) {
		conn.(interface{ CloseWrite() error }).CloseWrite()
		wantPage(io.ErrUnexpectedEOF.Error())(t, conn)
	})
}

const chunkedPost = "POST / HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n"

// TestReadAheadKeepsTheBody has a handler that reads long after it has responded.
func TestReadAheadKeepsTheBody(t *testing.T) {
	for _, size := range []int{100, 2 * backend.MaxReadAhead} {
		data := seeded(size)
		withRequest(t, fmt.Sprintf("%s%x\r\n%s\r\n0\r\n\r\n", chunkedPost, size, data), func(w http.ResponseWriter, r *http.Request) {
			writeRow(w)
			time.Sleep(2 * backend.BodyStallTimeout)

			if held := backend.ReadAhead(r.Body); held == 0 || held > backend.MaxReadAhead+backend.SmallBody {
				fmt.Fprint(w, " bytes read ahead: ", held)
			}
			io.Copy(w, r.Body)
		}, wantPage("row"+string(data)))
	}
}

// TestReadAheadEndsWithItsHandler checks that a body that never ends keeps neither its connection nor its memory.
func TestReadAheadEndsWithItsHandler(t *testing.T) {
	bodies := make(chan io.Reader, 1)
	withRequest(t, chunkedPost+"ffff\r\n"+strings.Repeat("x", 4*backend.SmallBody), func(w http.ResponseWriter, r *http.Request) {
		bodies <- r.Body
		writeRow(w)
		time.Sleep(time.Minute)
	}, func(t *testing.T, conn net.Conn) {
		wantPage("row")(t, conn)
		conn.SetDeadline(time.Now().Add(2 * backend.RefusedBodyTimeout))
		if _, err := io.ReadAll(conn); err != nil {
			t.Errorf("read after the response = %v, want the connection's end", err)
		}
	})

	if backend.CountsAsLarge(<-bodies) {
		t.Error("the body still counts in largeReadAheads")
	}
}
