package samclient

import (
	"context"
	"fmt"
	"strings"
	"time"
)

// A session is a Destination on a router. It lasts as long as its control connection.
type session struct {
	id          string
	privateKey  string
	destination string
	control     *controlConn
}

// createTimeout ends the wait for a router that builds no tunnels, which would otherwise last until the test's own
// timeout.
const createTimeout = 6 * time.Minute

var errNoSession = fmt.Errorf("sam: the router has not created the session within %v", createTimeout)

// create opens the session and waits until the router has built its tunnels, which i2pd 2.45.1
// checks only every 20 s. If ctx is done first, the session is closed.
func (s *session) create(ctx context.Context, bridge, style string, o Options, more ...string) error {
	ctx, cancel := context.WithTimeoutCause(ctx, createTimeout, errNoSession)
	defer cancel()
	c, release, err := dial(ctx, bridge)
	if err != nil {
		return err
	}
	values, err := c.roundTrip(createCommand(s.id, style, o, more), "SESSION STATUS")
	if err == nil {
		s.privateKey = values["DESTINATION"]
		s.destination, err = destinationOf(s.privateKey)
	}
	if !release() || err != nil {
		c.conn.Close()
		return firstError(context.Cause(ctx), err)
	}
	s.control = c
	return nil
}

func createCommand(id, style string, o Options, more []string) string {
	key := o.PrivateKey
	if key == "" {
		key = "TRANSIENT"
	}
	words := []string{fmt.Sprintf("SESSION CREATE STYLE=%s ID=%s DESTINATION=%s SIGNATURE_TYPE=7", style, id, key)}
	return strings.Join(append(append(words, more...), o.Params...), " ")
}

// Destination returns the session's public address in I2P base64.
func (s *session) Destination() string { return s.destination }

// PrivateKey returns the value for Options.PrivateKey that opens the same Destination again.
func (s *session) PrivateKey() string { return s.privateKey }

// Hash returns the SHA-256 hash of the Destination, which is its key in the netDB.
func (s *session) Hash() [32]byte {
	hash, _ := HashOf(s.destination) // create has already validated it
	return hash
}
