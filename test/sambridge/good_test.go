package sambridge

import (
	"bufio"
	"context"
	"crypto/rand"
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/test/testkit"
)

// The only user of the bridge in TestAbuse. Authentication is optional on the loopback interface.
const (
	goodUser     = "good"
	goodPassword = "correct horse"
)

// newDestination returns an unused Destination in I2P base64.
func newDestination() string {
	keys, err := i2p.GenerateKeys()
	if err != nil {
		panic(err)
	}
	return keys.Destination.Base64()
}

// A controlConn is a control connection that has completed HELLO.
type controlConn struct {
	net.Conn
	lines *bufio.Reader
}

// dialControl opens an anonymous control connection with a deadline of one minute.
func (w *bridgeFixture) dialControl(ctx context.Context) (*controlConn, error) {
	return w.dialogueAs(ctx, "")
}

// dialogueAs opens a control connection with credentials of the form "USER=... PASSWORD=...".
func (w *bridgeFixture) dialogueAs(ctx context.Context, credentials string) (*controlConn, error) {
	conn, err := w.connect(ctx)
	if err != nil {
		return nil, err
	}
	_ = conn.SetDeadline(time.Now().Add(testkit.HangLimit))
	c := &controlConn{conn, bufio.NewReader(conn)}
	answer, err := c.roundTrip("HELLO VERSION MIN=3.1 MAX=3.3 " + credentials)
	if err == nil && !strings.Contains(answer, "RESULT=OK") {
		err = fmt.Errorf("reply to HELLO = %q, want OK", answer)
	}
	if err != nil {
		conn.Close()
		return nil, err
	}
	return c, nil
}

func (c *controlConn) readLine() (string, error) {
	line, err := c.lines.ReadString('\n')
	return strings.TrimSpace(line), err
}

// roundTrip sends a line and returns the reply.
func (c *controlConn) roundTrip(line string) (string, error) {
	if _, err := fmt.Fprintln(c, line); err != nil {
		return "", err
	}
	return c.readLine()
}

// A goodClient is a well-behaved client of the bridge.
type goodClient struct {
	w      *bridgeFixture
	peer   string
	stream net.Conn
}

// startGood returns a goodClient with an open session and stream.
func (w *bridgeFixture) startGood(t *testing.T) *goodClient {
	t.Helper()
	g := &goodClient{w: w, peer: w.addPeer()}
	g.stream = w.dialAll(t.Context(), w.openAll(t.Context(), 1), []string{g.peer}, 1)[0]
	return g
}

// use exercises the stream and new connections until ctx is canceled. It returns the number of
// operations and the duration of the slowest.
func (g *goodClient) use(ctx context.Context, t *testing.T) (times int, slowest time.Duration) {
	pause := time.NewTicker(50 * time.Millisecond)
	defer pause.Stop()
	for ctx.Err() == nil {
		for what, do := range map[string]func() error{"echo on the stream": g.echo, "new connection": g.ping} {
			began := time.Now()
			if err := do(); err != nil {
				t.Errorf("good client: %s: %v", what, err)
				return times, slowest
			}
			slowest = max(slowest, time.Since(began))
			times++
		}
		<-pause.C
	}
	return times, slowest
}

func (g *goodClient) echo() error { return checkEcho(g.stream, time.Minute) }

// ping sends PING on a new connection.
func (g *goodClient) ping() error {
	c, err := g.w.dialControl(context.Background())
	if err != nil {
		return err
	}
	defer c.Close()
	word := rand.Text()
	answer, err := c.roundTrip("PING " + word)
	if err == nil && answer != "PONG "+word {
		err = fmt.Errorf("reply to PING = %.40q, want PONG", answer)
	}
	return err
}
