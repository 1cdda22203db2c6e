package clustertest

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"net"
	"slices"
	"sync"

	"github.com/onelease/onelease/cluster/ctlwire"
	"github.com/onelease/onelease/i2p"
)

// records holds the traffic between a Router and its clients.
type records struct {
	mu        sync.Mutex
	clients   []*tap // clients with a session, in the order in which they opened it
	published [][]byte
	packets   [][]byte
	seen      map[string]bool
	replies   map[uint32]string // name of the expected reply, by request ID
}

// session holds the fields that tests read from a request to open or configure a session.
type session struct {
	Key, Fence []byte
	Program    uint64
	Siblings   [][]byte
	Tunnels    i2p.TunnelSpec
}

// frames and methods map the link protocol's frame types and methods to the message names of
// proposal 140.
var (
	frames  = map[byte]string{'O': "Create Session", 'o': "Session Status", 'S': "Send Packet", 's': "Send Status", 'R': "Packet Received"}
	methods = map[string][2]string{
		"fast-tier": {"Get Fast Tier", "Peer List"}, "build-next": {"Create Tunnel", "Tunnel Status"},
		"pool": {"Get Tunnel Pool", "Tunnel List"}, "publish": {"Publish LeaseSet"},
	}
)

type tap struct {
	net.Conn
	records       *records
	read, written []byte
	opened        session // guarded by records.mu
}

// Close closes the connection and forgets the client's session, unless it is the only one.
func (c *tap) Close() error {
	r := c.records
	r.mu.Lock()
	if len(r.clients) > 1 {
		r.forgetLocked(c)
	}
	r.mu.Unlock()
	return c.Conn.Close()
}

func (r *records) forgetLocked(c *tap) {
	r.clients = slices.DeleteFunc(r.clients, func(other *tap) bool { return other == c })
}

func (c *tap) Write(b []byte) (int, error) {
	c.written = c.records.parse(c, append(c.written, b...))
	return c.Conn.Write(b)
}

func (c *tap) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.read = c.records.parse(c, append(c.read, b[:n]...))
	return n, err
}

// parse records the complete frames of b, and returns the rest.
func (r *records) parse(c *tap, b []byte) []byte {
	r.mu.Lock()
	defer r.mu.Unlock()
	for len(b) > 4 && len(b) >= 4+int(binary.BigEndian.Uint32(b)) {
		end := 4 + binary.BigEndian.Uint32(b)
		r.recordLocked(c, b[4], b[9:end])
		b = b[end:]
	}
	return b
}

func (r *records) recordLocked(c *tap, kind byte, body []byte) {
	var call struct {
		ID            uint32
		Method, Error string
		LeaseSet      []byte
	}
	r.seen[frames[kind]] = true
	switch kind {
	case 'O':
		r.forgetLocked(c)
		r.clients, c.opened = append(r.clients, c), session{}
		Check(json.Unmarshal(body, &c.opened))
	case 'C':
		c.opened.Siblings = nil
		Check(json.Unmarshal(body, &c.opened))
	case 'V':
		r.recordLocked(c, 'S', body[8:])
	case 'S':
		r.packets = append(r.packets, bytes.Clone(body[i2p.Lease2Size+8:]))
	case 'A':
		Check(json.Unmarshal(body, &call))
		r.seen[methods[call.Method][0]], r.replies[call.ID] = true, methods[call.Method][1]
		if call.LeaseSet != nil {
			r.published = append(r.published, call.LeaseSet)
		}
	case 'a':
		if Check(json.Unmarshal(body, &call)); call.Error == "" {
			r.seen[r.replies[call.ID]] = true
		}
	}
}

// Seen reports whether the named message of proposal 140 has been recorded. Replies count only if
// they report success.
func (r *records) Seen(message string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.seen[message]
}

// Recorded returns the LeaseSets that clients have published, and the packets that they have sent.
func (r *records) Recorded() (published, packets [][]byte) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.published, r.packets
}

func (r *records) session() session {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.clients) == 0 {
		return session{}
	}
	return r.clients[len(r.clients)-1].opened
}

// Siblings returns the siblings of the most recently opened session.
func (r *records) Siblings() []i2p.Hash { return ctlwire.ParseHashes(r.session().Siblings) }

// Spec returns the tunnel settings that the most recently opened session requested.
func (r *records) Spec() i2p.TunnelSpec { return r.session().Tunnels }
