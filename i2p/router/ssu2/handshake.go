package ssu2

import (
	"crypto/cipher"
	"crypto/ecdh"
	"crypto/rand"
	"slices"

	"golang.org/x/crypto/chacha20poly1305"

	"github.com/onelease/onelease/i2p/noise"
)

const (
	protocolName  = "Noise_XKchaobfse+hs1+hs2+hs3_25519_ChaChaPoly_SHA256"
	sealedKeySize = keySize + noise.TagSize

	// Labels of the keys that protect the second and the third header.
	labelCreated   = "SessCreateHeader"
	labelConfirmed = "SessionConfirmed"
)

// A handshake is one side's state of Noise XK. It does no I/O, and a packet that fails to
// authenticate leaves it unchanged.
//
//	Session Request    -> e, es
//	Session Created    <- e, ee
//	Session Confirmed  -> s, se
type handshake struct {
	state     noise.State
	ephemeral *ecdh.PrivateKey
	remote    key // the peer's ephemeral key
}

func newHandshake(responderStatic []byte) *handshake {
	hs := &handshake{state: noise.New(protocolName)}
	hs.state.MixHash(responderStatic)
	return hs
}

func (hs *handshake) headerKey(label string) *key {
	k, _ := noise.HKDF(hs.state.Chain[:], nil, label)
	return &k
}

// sealHello returns Session Request or Session Created, without header protection.
func (hs *handshake) sealHello(h header, remote key, payload []byte) (p []byte, err error) {
	hs.ephemeral, err = ecdh.X25519().GenerateKey(rand.Reader)
	if err != nil {
		return nil, err
	}
	p = append(h.appendLong(nil), hs.ephemeral.PublicKey().Bytes()...)
	hs.state.MixHash(p[:longHeader])
	hs.state.MixHash(p[longHeader:])
	if err := hs.state.MixDH(hs.ephemeral, remote[:]); err != nil {
		return nil, err
	}
	return hs.state.Seal(p, payload), nil
}

// openHello decrypts a Session Request or Session Created packet, as returned by unprotectLong, and
// returns its payload.
func (hs *handshake) openHello(p []byte, privateKey *ecdh.PrivateKey) (blocks, error) {
	state := hs.state
	remote := key(p[longHeader:])
	state.MixHash(p[:longHeader])
	state.MixHash(remote[:])
	if err := state.MixDH(privateKey, remote[:]); err != nil {
		return nil, err
	}
	payload, err := state.Open(nil, p[longHeader+keySize:])
	if err == nil {
		hs.state = state
		hs.remote = remote
	}
	return payload, err
}

// sealConfirmed returns the protected packets of Session Confirmed.
func (hs *handshake) sealConfirmed(dest uint64, static *ecdh.PrivateKey, intro *key, payload []byte) (packets [][]byte, err error) {
	const room = maxPacket - shortHeader
	k2 := hs.headerKey(labelConfirmed)
	size := sealedKeySize + len(payload) + noise.TagSize
	count := (size + room - 1) / room
	h := header{dest: dest, kind: typeConfirmed, flags: byte(count)}
	hs.state.MixHash(h.appendShort(nil))
	body := hs.state.Seal(nil, static.PublicKey().Bytes())
	if err := hs.state.MixDH(static, hs.remote[:]); err != nil {
		return nil, err
	}
	// With equal parts, the last one is long enough for header protection.
	for part := range slices.Chunk(hs.state.Seal(body, payload), (size+count-1)/count) {
		packets = append(packets, protect(append(h.appendShort(nil), part...), intro, k2))
		h.flags += 1 << 4
	}
	return packets, nil
}

// openConfirmed reads the first fragment's plain header followed by the bodies of all fragments.
func (hs *handshake) openConfirmed(p []byte) (static []byte, payload blocks, err error) {
	if len(p) < shortHeader+sealedKeySize {
		return nil, nil, noise.ErrOpen
	}
	state := hs.state
	state.MixHash(p[:shortHeader])
	if static, err = state.Open(nil, p[shortHeader:][:sealedKeySize]); err != nil {
		return nil, nil, err
	}
	if err = state.MixDH(hs.ephemeral, static); err != nil {
		return nil, nil, err
	}
	if payload, err = state.Open(nil, p[shortHeader+sealedKeySize:]); err == nil {
		hs.state = state
	}
	return static, payload, err
}

// A direction holds the keys for the data packets of one sender.
type direction struct {
	aead   cipher.AEAD
	header key
	nonce  [chacha20poly1305.NonceSize]byte // scratch space; a local variable would escape to the heap
}

// split returns the keys of the data phase.
func (hs *handshake) split() (initiator, responder direction) {
	derive := func(secret key) direction {
		data, header := noise.HKDF(secret[:], nil, "HKDFSSU2DataKeys")
		aead, _ := chacha20poly1305.New(data[:]) // the size is fixed
		return direction{aead: aead, header: header}
	}
	a, b := noise.HKDF(hs.state.Chain[:], nil, "")
	return derive(a), derive(b)
}

// seal builds a data packet in buf, which must not overlap payload.
func (d *direction) seal(buf []byte, h header, intro *key, payload []byte) []byte {
	d.nonce = noise.Nonce(uint64(h.number))
	p := h.appendShort(buf[:0])
	return protect(d.aead.Seal(p, d.nonce[:], payload, p), intro, &d.header)
}

// open decrypts a data packet in place. On failure, all of p except the tag may be overwritten.
func (d *direction) open(p []byte, id uint64) (header, blocks, bool) {
	h := unprotectShort(p, id, &d.header)
	if h.kind != typeData {
		return h, nil, false
	}
	d.nonce = noise.Nonce(uint64(h.number))
	payload, err := d.aead.Open(p[shortHeader:shortHeader], d.nonce[:], p[shortHeader:], p[:shortHeader])
	return h, payload, err == nil
}
