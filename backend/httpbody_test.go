package backend

import (
	"bufio"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"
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
					r := newStreamRig(t, 1, nil)
					defer r.stop()
					defer r.serve(HTTP(80, respondsFirst))()
					conn := r.dial(r.net.NewRemote(0, false), 80)
					defer conn.Close()

					io.WriteString(conn, "POST / HTTP/1.1\r\nHost: x\r\n"+framing.header+"\r\n\r\n")
					for range parts {
						time.Sleep(2 * refusedBodyTimeout)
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
		r := newStreamRig(t, 1, nil)
		defer r.stop()
		defer r.serve(HTTP(80, http.NotFoundHandler()))()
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
