package backendtest

import (
	"sync"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/datagram"
)

// Credentials are host.Credentials that a test controls. They start without a delegation.
type Credentials struct {
	t    testing.TB
	keys *i2p.Keys

	mu      sync.Mutex
	origin  *datagram.Origin
	changed chan struct{}
}

// NewCredentials returns Credentials for the Destination of keys.
func NewCredentials(t testing.TB, keys *i2p.Keys) *Credentials {
	return &Credentials{t: t, keys: keys, changed: make(chan struct{})}
}

// Permit generates a transient key that may sign for the given lifetime, and makes it the current
// key.
func (c *Credentials) Permit(lifetime time.Duration) *datagram.Origin {
	c.t.Helper()
	transient, err := i2p.GenerateKeys()
	if err != nil {
		c.t.Fatal(err)
	}
	offline, err := i2p.SignOffline(c.keys, transient.Destination.SigningKey(), time.Now().Add(lifetime))
	if err != nil {
		c.t.Fatal(err)
	}
	o := &datagram.Origin{Destination: c.keys.Destination, Signer: transient, Offline: offline}
	c.Set(o)
	return o
}

// Set makes o the current key.
func (c *Credentials) Set(o *datagram.Origin) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.origin = o
	close(c.changed)
	c.changed = make(chan struct{})
}

// Origin implements host.Credentials.
func (c *Credentials) Origin() *datagram.Origin {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.origin
}

// Changed implements host.Credentials.
func (c *Credentials) Changed() <-chan struct{} {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.changed
}
