// Package sessiontest provides Destinations that encrypt messages to each other without a router.
//
//	site, visitor := sessiontest.New(t, config, nil), sessiontest.New(t, config, nil)
//	site.Endpoint().Connect("", router).Receive(visitor.Message(site, payload))
package sessiontest

import (
	"encoding/binary"
	"log/slog"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/endpoint"
	"github.com/onelease/onelease/i2p/payload"
	"github.com/onelease/onelease/i2p/ratchet"
)

// A Destination has keys, sessions, and a LeaseSet that is valid for ten minutes. The gateway of
// its lease is Hash.
type Destination struct {
	Keys   *i2p.Keys
	Hash   i2p.Hash
	Signed []byte // the signed LeaseSet

	t        testing.TB
	sessions *ratchet.Sessions
	leaseSet *i2p.LeaseSet2
}

// New returns a Destination whose LeaseSet has the given options.
func New(t testing.TB, config ratchet.Config, options i2p.Mapping) *Destination {
	d, now := &Destination{t: t}, time.Now().Truncate(time.Second)
	var err error
	d.Keys, err = i2p.GenerateKeys()
	d.check(err)
	d.Hash = d.Keys.Destination.Hash()
	d.sessions, err = ratchet.New(config)
	d.check(err)
	end := now.Add(10 * time.Minute)
	d.leaseSet = &i2p.LeaseSet2{
		Destination: d.Keys.Destination, Published: now, Expires: end, Options: options, Keys: d.sessions.Keys(),
		Leases: []i2p.Lease{{Gateway: d.Hash, Tunnel: 7, End: end}},
	}
	d.Signed, err = d.leaseSet.Sign(d.Keys)
	d.check(err)
	d.check(d.sessions.SetLeaseSet(d.Signed))
	return d
}

func (d *Destination) check(err error) {
	d.t.Helper()
	if err != nil {
		d.t.Fatal(err)
	}
}

// Endpoint returns a new Endpoint on the Destination's sessions.
func (d *Destination) Endpoint() *endpoint.Endpoint {
	e := endpoint.New(endpoint.Config{Sessions: d.sessions, Log: slog.New(slog.DiscardHandler)})
	d.check(e.SetLeaseSet(d.Signed))
	return e
}

// Seal returns a garlic message with one clove.
func (d *Destination) Seal(to *Destination, clove ratchet.Clove) []byte {
	session, err := d.sessions.To(to.leaseSet)
	d.check(err)
	garlic, err := session.Seal(nil, []ratchet.Clove{clove}, ratchet.Options{})
	d.check(err)
	return garlic
}

// Open decrypts a garlic message, and discards its contents.
func (d *Destination) Open(garlic []byte) { d.check(d.sessions.Open(garlic, new(ratchet.Message))) }

// Message returns a garlic message with a payload.
func (d *Destination) Message(to *Destination, p payload.Payload) []byte {
	b := payload.Append(make([]byte, 4), p.FromPort, p.ToPort, p.Protocol, p.Data)
	binary.BigEndian.PutUint32(b, uint32(len(b)-4))
	return d.Seal(to, ratchet.Clove{Delivery: ratchet.ToDestination, To: to.Hash, Type: ratchet.TypeData, Body: b})
}
