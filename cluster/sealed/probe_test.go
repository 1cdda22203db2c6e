package sealed

import (
	"context"
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/internal/memconn"
)

func TestProber(t *testing.T) {
	// greetThen returns a frontend that answers HELLO, and the next line with reply.
	greetThen := func(reply string) func(net.Conn) {
		return func(conn net.Conn) {
			for _, line := range []string{"HELLO REPLY RESULT=OK VERSION=3.3\n", reply} {
				conn.Read(make([]byte, 100))
				io.WriteString(conn, line)
			}
		}
	}
	for name, test := range map[string]struct {
		serve           func(net.Conn)
		dials, failures int
	}{
		"current":        {func(conn net.Conn) { Serve(context.Background(), conn, nil) }, 1, 0},
		"refuses a PING": {greetThen("SESSION STATUS RESULT=I2P_ERROR\n"), 60, 0},
		"hangs":          {greetThen(""), 30, 30},
	} {
		synctest.Test(t, func(t *testing.T) {
			var p Prober
			defer p.CloseIdle()
			dials, failures := 0, 0
			dial := func() (net.Conn, error) {
				dials++
				client, server := memconn.Pair("frontend")
				go test.serve(server)
				return client, nil
			}

			for range 60 {
				ctx, cancel := context.WithTimeout(t.Context(), time.Second)
				if p.Probe(ctx, "a", dial) != nil {
					failures++
				}
				cancel()
				time.Sleep(time.Second)
			}
			if dials != test.dials || failures != test.failures {
				t.Errorf("%s: %d connections and %d failures, want %d and %d", name, dials, failures, test.dials, test.failures)
			}
		})
	}
}
