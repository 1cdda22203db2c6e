//go:build linux

package clients

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"io"
	"math/rand/v2"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/onelease/onelease/test/i2pd"
	"github.com/onelease/onelease/test/javai2p"
	"github.com/onelease/onelease/test/programs"
	"github.com/onelease/onelease/test/testkit"
)

// TestJavaReadsAllBeforeClose checks that Java I2P delivers a whole response although its CLOSE often
// overtakes data, and even the SYN reply.
func TestJavaReadsAllBeforeClose(t *testing.T) {
	i2pd.Require(t)
	t.Parallel()
	onelease, s := programs.Build(t, "cmd/onelease"), newSite(t, 8082)
	network := i2pd.Start(t, i2pd.Config{Version: i2pd.Newest})
	var line badLine
	start(t, onelease, "up", "--dir", filepath.Join(t.TempDir(), "site"), "--keys", testkit.TempFile(t, "site.dat", s.keys, 0o600),
		"--router", "a="+relay(t, network.Router(7).I2CPAddr(), line.copy, copyAll), "--proxy", fmt.Sprint("http://127.0.0.1:", s.port))
	visitor := javai2p.Start(t, network, javai2p.Config{})[0].OpenVisitor(t, javai2p.VisitorOptions{})
	fetch := func(name string) (string, error) {
		conn := testkit.Must(visitor.Dial(t.Context(), s.address))
		defer conn.Close()
		conn.SetDeadline(time.Now().Add(2 * time.Minute))
		fmt.Fprintf(conn, "GET /%s HTTP/1.0\r\n\r\n", name)
		response, err := io.ReadAll(conn)
		return string(response), err
	}
	await(t, "the site responds", func() bool {
		response, _ := fetch("hosts.txt")
		return strings.Contains(response, "example.i2p")
	})

	line.impaired.Store(true)
	var readers sync.WaitGroup
	for _, size := range []int{100, 2000, 5000, 9000, 20_000, 50_000} {
		name, body := fmt.Sprint(size), randomText(size)
		s.publish(t, name, body)
		readers.Go(func() {
			for range 15 {
				if response, err := fetch(name); err != nil || !strings.HasSuffix(response, body) {
					t.Errorf("read %d bytes with error %v, want a header and %d bytes", len(response), err, len(body))
				}
			}
		})
	}
	readers.Wait()
	if lost := line.lost.Load(); lost < 20 {
		t.Errorf("%d packets were lost, want at least 20", lost)
	}
}

// A badLine loses a tenth of the packets that an I2CP client sends, and reorders the others.
type badLine struct {
	impaired atomic.Bool
	lost     atomic.Int64
}

func (l *badLine) copy(to io.Writer, from io.Reader) {
	const headerSize, sendMessage, sendMessageExpires = 5, 5, 36
	io.CopyN(to, from, 1) // the protocol byte
	for {
		var frame bytes.Buffer
		if _, err := io.CopyN(&frame, from, headerSize); err != nil {
			return
		}
		size, kind := binary.BigEndian.Uint32(frame.Bytes()), frame.Bytes()[4]
		if _, err := io.CopyN(&frame, from, int64(size)); err != nil {
			return
		}

		isPacket := kind == sendMessage || kind == sendMessageExpires
		switch {
		case !isPacket || !l.impaired.Load():
			frame.WriteTo(to)
		case rand.IntN(10) == 0:
			l.lost.Add(1)
		default:
			time.AfterFunc(rand.N(100*time.Millisecond), func() { frame.WriteTo(to) })
		}
	}
}
