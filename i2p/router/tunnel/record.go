package tunnel

import (
	"crypto/ecdh"
	"crypto/rand"
	"encoding/binary"
	"fmt"
	"time"

	"golang.org/x/crypto/chacha20"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/noise"
	"github.com/onelease/onelease/i2p/router/i2np"
)

// Sizes of the short build records, in bytes ("Tunnel Creation ECIES").
const (
	recordSize  = 218
	hashPrefix  = 16 // a record starts with this many bytes of its hop's hash
	requestSize = recordSize - hashPrefix - 32 - noise.TagSize
	replySize   = recordSize - noise.TagSize

	// A build message has four records, or eight for more than four hops, so that the number of
	// records reveals nothing about the length of a typical tunnel.
	fewRecords  = 4
	maxRecords  = 8
	flagGateway = 0x80
	flagEnd     = 0x40

	// tunnelLifetime is a tunnel's lifetime, counted from its request. The hops keep it a minute
	// longer.
	tunnelLifetime = 10 * time.Minute
)

// A hop's reply codes.
const (
	accepted = 0
	refused  = 30 // sent for every kind of refusal
)

// A request is the plaintext of one record: the part of a tunnel that one hop gets.
type request struct {
	receiveID   uint32   // the tunnel's number at this hop
	nextID      uint32   // the tunnel's number at the next hop
	nextRouter  i2p.Hash // for an endpoint, the gateway that receives the reply
	gateway     bool     // the hop is the gateway of an inbound tunnel
	endpoint    bool     // the hop is the endpoint of an outbound tunnel
	requestedAt time.Time
	messageID   uint32 // ID of the build message that is sent to nextRouter
}

func (r request) encode() []byte {
	b := make([]byte, 0, requestSize)
	b = binary.BigEndian.AppendUint32(b, r.receiveID)
	b = binary.BigEndian.AppendUint32(b, r.nextID)
	b = append(b, r.nextRouter[:]...)
	var flags byte
	if r.gateway {
		flags |= flagGateway
	}
	if r.endpoint {
		flags |= flagEnd
	}
	b = append(b, flags, 0, 0, 0) // AES layers
	b = binary.BigEndian.AppendUint32(b, uint32(r.requestedAt.Unix()/60))
	b = binary.BigEndian.AppendUint32(b, uint32(tunnelLifetime/time.Second))
	b = binary.BigEndian.AppendUint32(b, r.messageID)
	return b[:requestSize] // an empty options list, followed by zero padding
}

func parseRequest(b []byte) (request, error) {
	if len(b) != requestSize {
		return request{}, fmt.Errorf("build request of %d bytes, want %d: %w", len(b), requestSize, i2p.ErrInvalid)
	}
	r := request{
		receiveID:   binary.BigEndian.Uint32(b),
		nextID:      binary.BigEndian.Uint32(b[4:]),
		nextRouter:  i2p.Hash(b[8:40]),
		gateway:     b[40]&flagGateway != 0,
		endpoint:    b[40]&flagEnd != 0,
		requestedAt: time.Unix(int64(binary.BigEndian.Uint32(b[44:]))*60, 0),
		messageID:   binary.BigEndian.Uint32(b[52:]),
	}
	if r.receiveID == 0 || r.nextID == 0 || (r.gateway && r.endpoint) {
		return r, fmt.Errorf("build request describes an impossible tunnel: %w", i2p.ErrInvalid)
	}
	if b[43] != 0 {
		return r, fmt.Errorf("build request for layers of type %d: %w", b[43], i2p.ErrUnsupported)
	}
	return r, nil
}

// hopKeys are the keys that the creator of a tunnel shares with one of its hops.
type hopKeys struct {
	reply     [32]byte // encrypts the hop's reply
	hash      [32]byte // associated data of the hop's reply
	layer, iv [32]byte
	garlic    i2np.ReplyKey // encrypts the whole reply message; only an endpoint has it
}

// deriveKeys derives the keys from the handshake that encrypted the request.
func deriveKeys(s noise.State, endpoint bool) (k hopKeys) {
	k.hash = s.Hash
	chain := s.Chain
	chain, k.reply = noise.HKDF(chain[:], nil, "SMTunnelReplyKey")
	chain, k.layer = noise.HKDF(chain[:], nil, "SMTunnelLayerKey")
	k.iv = chain
	if endpoint {
		chain, k.iv = noise.HKDF(chain[:], nil, "TunnelLayerIVKey")
		chain, k.garlic.Key = noise.HKDF(chain[:], nil, "RGarlicKeyAndTag")
		copy(k.garlic.Tag[:], chain[:])
	}
	return k
}

// records is the body of a build message: the number of records, followed by the records.
type records []byte

func newRecords(n int) records {
	r := make(records, 1+n*recordSize)
	r[0] = byte(n)
	rand.Read(r[1:])
	return r
}

func parseRecords(body []byte) (records, error) {
	if len(body) < 1 || body[0] < 1 || body[0] > maxRecords || len(body) != 1+int(body[0])*recordSize {
		return nil, fmt.Errorf("build message of %d bytes: %w", len(body), i2p.ErrInvalid)
	}
	return body, nil
}

func (r records) len() int        { return int(r[0]) }
func (r records) at(i int) []byte { return r[1+i*recordSize:][:recordSize] }

// mask applies or removes the mask that the hop with that reply key puts on other hops' records.
func (r records) mask(key *[32]byte, i int) {
	nonce := noise.Nonce(uint64(i))
	c, _ := chacha20.NewUnauthenticatedCipher(key[:], nonce[:]) // fails only if the key or nonce has the wrong size
	c.SetCounter(1)
	record := r.at(i)
	c.XORKeyStream(record, record)
}

// seal encrypts a hop's request into record i.
func (r records) seal(i int, hop Hop, q request) (hopKeys, error) {
	sealed, state, err := i2np.SealN(hop.Key, q.encode())
	if err != nil {
		return hopKeys{}, fmt.Errorf("build record for %v: %w", hop.Router, err)
	}
	copy(r.at(i), hop.Router[:hashPrefix])
	copy(r.at(i)[hashPrefix:], sealed)
	return deriveKeys(state, q.endpoint), nil
}

// fake makes record i look like a record for the router itself. The last hop of an inbound tunnel
// sees a record for the next router, and so cannot tell that the tunnel ends there.
func (r records) fake(i int, self i2p.Hash) error {
	key, err := ecdh.X25519().GenerateKey(rand.Reader)
	if err != nil {
		return err
	}
	copy(r.at(i), self[:hashPrefix])
	copy(r.at(i)[hashPrefix:], key.PublicKey().Bytes())
	return nil
}

// find returns the index of a router's record, or -1.
func (r records) find(router i2p.Hash) int {
	for i := range r.len() {
		if [hashPrefix]byte(r.at(i)) == [hashPrefix]byte(router[:]) {
			return i
		}
	}
	return -1
}

// open decrypts the request in record i.
func (r records) open(i int, private *ecdh.PrivateKey) (request, hopKeys, error) {
	plain, state, err := i2np.OpenN(private, r.at(i)[hashPrefix:])
	if err != nil {
		return request{}, hopKeys{}, fmt.Errorf("build record: %w", err)
	}
	q, err := parseRequest(plain)
	return q, deriveKeys(state, q.endpoint), err
}

// writeReply puts a hop's reply into its record i, and masks all other records.
func (r records) writeReply(i int, k *hopKeys, code byte) {
	var plain [replySize]byte
	rand.Read(plain[2 : replySize-1]) // after an empty list of options
	plain[replySize-1] = code
	noise.Seal(r.at(i)[:0], &k.reply, uint64(i), plain[:], k.hash[:])
	for j := range r.len() {
		if j != i {
			r.mask(&k.reply, j)
		}
	}
}

// readReply decrypts the reply in record i, without modifying the records.
func (r records) readReply(i int, k *hopKeys) (code byte, err error) {
	plain, err := noise.Open(nil, &k.reply, uint64(i), r.at(i), k.hash[:])
	if err != nil {
		return 0, err
	}
	return plain[replySize-1], nil
}
