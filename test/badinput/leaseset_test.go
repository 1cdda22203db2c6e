package badinput

import (
	"crypto/ecdh"
	"crypto/rand"
	"net"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/i2cp"
	"github.com/onelease/onelease/test/testkit"
)

// TestBadLeaseSets checks that a serving router rejects LeaseSets from other I2CP clients if they
// are badly signed or belong to another Destination.
func TestBadLeaseSets(t *testing.T) {
	whileServing(t, func(v *target) {
		for _, test := range []struct {
			name    string
			corrupt func(ls *i2p.LeaseSet2, signed []byte) []byte
			wantLog string // expected in the router's log; empty if the LeaseSet is accepted
		}{
			{"good", func(_ *i2p.LeaseSet2, signed []byte) []byte { return signed }, ""},
			{"a bad signature", func(_ *i2p.LeaseSet2, signed []byte) []byte {
				signed[len(signed)-1] ^= 1
				return signed
			}, "signature"},
			{"a lease that was not signed", func(ls *i2p.LeaseSet2, signed []byte) []byte {
				signed[len(signed)-64-4] ^= 1 // the last lease's end date
				return signed
			}, "signature"},
			{"the target's LeaseSet, redated", func(ls *i2p.LeaseSet2, signed []byte) []byte {
				// The target's LeaseSet, dated one hour later but with its original signature.
				raw, _ := v.network.Lookup(v.keys.Destination.Hash())
				raw[391+2] ^= 0x10
				return raw
			}, "signature"},
			{"the target's LeaseSet, signed by another key", func(ls *i2p.LeaseSet2, signed []byte) []byte {
				raw, _ := v.network.Lookup(v.keys.Destination.Hash())
				theirs, _, _ := i2p.ParseLeaseSet2(raw)
				theirs.Destination = ls.Destination
				body, _ := theirs.Sign(testkit.Keys(t))
				copy(body, v.keys.Destination.Bytes())
				return body
			}, "signature"},
			{"the target's LeaseSet, unmodified", func(ls *i2p.LeaseSet2, signed []byte) []byte {
				raw, _ := v.network.Lookup(v.keys.Destination.Hash())
				return raw
			}, "another Destination"},
		} {
			v.installBad(test.name, test.corrupt, test.wantLog)
		}
	})
}

// installBad opens a session and answers the router's first request with a valid LeaseSet modified
// by corrupt. Like i2pd, the router silently drops an invalid LeaseSet, and closes the session
// after 10 s without a valid one.
func (v *target) installBad(name string, corrupt func(*i2p.LeaseSet2, []byte) []byte, wantLog string) {
	v.t.Helper()
	keys, router := testkit.Keys(v.t), v.network.Router("a")
	invalid, logged := router.Stats().Invalid, len(v.log.String())
	conn := v.openSession(keys)
	defer conn.Close()
	frames := i2cp.NewFrameReader(conn)
	request := v.awaitRequest(frames)
	conn.Write(v.leaseSetFrame(keys, request, corrupt))
	closed := closesWithin(conn, frames, 11*time.Second)
	_, found := v.network.Lookup(keys.Destination.Hash())
	wantAccepted := wantLog == ""
	if found != wantAccepted || closed == wantAccepted || (router.Stats().Invalid == invalid) != wantAccepted {
		v.t.Errorf("%s: in netDB = %v, session closed = %v, invalid LeaseSets = %d; want accepted = %v",
			name, found, closed, router.Stats().Invalid-invalid, wantAccepted)
	}
	if !wantAccepted {
		v.expect(name, v.log.String()[logged:], "LeaseSet dropped", wantLog)
	}
}

// openSession requests a session from serving router "a".
func (v *target) openSession(keys *i2p.Keys) net.Conn {
	v.t.Helper()
	conn, err := v.network.Router("a").DialI2CP(v.t.Context())
	if err != nil {
		v.t.Fatal(err)
	}
	config, err := i2cp.BuildSessionConfig(keys, keys.Destination, nil, time.Now())
	if err != nil {
		v.t.Fatal(err)
	}
	create, err := i2cp.AppendCreateSession([]byte{i2cp.ProtocolByte}, config)
	if err != nil {
		v.t.Fatal(err)
	}
	conn.Write(create)
	return conn
}

// leaseSetFrame returns a reply to request that holds a LeaseSet for keys, modified by corrupt.
func (v *target) leaseSetFrame(keys *i2p.Keys, request i2cp.RequestVariableLeaseSet, corrupt func(*i2p.LeaseSet2, []byte) []byte) []byte {
	v.t.Helper()
	private, err := ecdh.X25519().GenerateKey(rand.Reader)
	if err != nil {
		v.t.Fatal(err)
	}
	ls := &i2p.LeaseSet2{
		Destination: keys.Destination,
		Published:   time.Now().Truncate(time.Second),
		Expires:     time.Now().Truncate(time.Second).Add(5 * time.Minute),
		Keys:        []i2p.EncryptionKey{{Type: i2p.CryptoX25519, Key: private.PublicKey().Bytes()}},
		Leases:      request.Leases,
	}
	signed, err := ls.Sign(keys)
	if err != nil {
		v.t.Fatal(err)
	}
	b, err := i2cp.CreateLeaseSet2{
		Session: request.Session, LeaseSet: corrupt(ls, signed),
		Keys: []i2cp.PrivateKey{{Type: i2p.CryptoX25519, Key: private.Bytes()}},
	}.AppendFrame(nil)
	if err != nil {
		v.t.Fatal(err)
	}
	return b
}

// awaitRequest reads frames until the router first requests a LeaseSet.
func (v *target) awaitRequest(frames *i2cp.FrameReader) i2cp.RequestVariableLeaseSet {
	v.t.Helper()
	for {
		kind, body, err := frames.Next()
		if err != nil {
			v.t.Fatal(err)
		}
		if kind == i2cp.TypeRequestVariableLeaseSet {
			m, err := i2cp.ParseRequestVariableLeaseSet(body)
			if err != nil {
				v.t.Fatal(err)
			}
			return m
		}
	}
}

// closesWithin reports whether the router closes the connection within d.
func closesWithin(conn net.Conn, frames *i2cp.FrameReader, d time.Duration) bool {
	closed := make(chan struct{})
	go func() {
		defer close(closed)
		for {
			if _, _, err := frames.Next(); err != nil {
				return
			}
		}
	}()
	select {
	case <-closed:
		return true
	case <-time.After(d):
		conn.Close()
		<-closed
		return false
	}
}
