package ssu2

import (
	"bytes"
	"compress/gzip"
	"errors"
	"io"
	"math/rand/v2"
	"net/netip"
	"time"

	"github.com/onelease/onelease/i2p"
)

// Block types.
const (
	blockDateTime      = 0
	blockRouterInfo    = 2
	blockMessage       = 3
	blockFirstFragment = 4
	blockNextFragment  = 5
	blockTermination   = 6
	blockRelayRequest  = 7
	blockRelayResponse = 8
	blockRelayIntro    = 9
	blockPeerTest      = 10
	blockAck           = 12
	blockAddress       = 13
	blockTagRequest    = 15
	blockTag           = 16
	blockNewToken      = 17
	blockPathChallenge = 18
	blockPathResponse  = 19
	blockPadding       = 254
)

// Termination reasons.
const (
	reasonNormal   = 0
	reasonReceived = 1
	reasonIdle     = 2
	reasonShutdown = 3
	reasonClock    = 7
	reasonTimeout  = 14
	reasonLimits   = 19
	reasonReplaced = 22
)

const (
	blockHeader     = 3
	messageHeader   = 9 // type, ID, expiration
	fragmentHeader  = 5 // number and last flag, message ID
	terminationSize = 9
	maxPadding      = 31 // as in i2pd
	flagGzip        = 2
	wholeInfo       = 1 // fragment 0 of 1
)

var errInfoBlock = errors.New("invalid RouterInfo block")

// blocks is a decrypted payload.
type blocks []byte

// all yields the type and data of each block, up to the first truncated one.
func (b blocks) all(yield func(byte, []byte) bool) {
	for len(b) >= blockHeader {
		end := blockHeader + int(be.Uint16(b[1:]))
		if end > len(b) || !yield(b[0], b[blockHeader:end:end]) {
			return
		}
		b = b[end:]
	}
}

// find returns the first block of a type with at least size bytes, or nil.
func (b blocks) find(want byte, size int) []byte {
	for kind, data := range b.all {
		if kind == want && len(data) >= size {
			return data
		}
	}
	return nil
}

// skew returns how far the sender's clock is ahead, or false without a DateTime block.
func (b blocks) skew() (time.Duration, bool) {
	data := b.find(blockDateTime, 4)
	if data == nil {
		return 0, false
	}
	return time.Until(parseTime(data)), true
}

func appendBlock(b []byte, kind byte, parts ...[]byte) []byte {
	start := len(b)
	b = append(b, kind, 0, 0)
	for _, part := range parts {
		b = append(b, part...)
	}
	be.PutUint16(b[start+1:], uint16(len(b)-start-blockHeader))
	return b
}

// pad appends random padding to a payload, as far as limit allows and minPayload requires.
func pad(payload []byte, limit int) []byte {
	n := min(rand.IntN(maxPadding+1), limit-len(payload)-blockHeader)
	if len(payload) < minPayload {
		n = max(n, minPayload-len(payload)-blockHeader, 0)
	}
	if n < 0 {
		return payload
	}
	var zeros [maxPadding]byte
	return appendBlock(payload, blockPadding, zeros[:n])
}

func parseTime(b []byte) time.Time { return time.Unix(int64(be.Uint32(b)), 0) }

func appendTime(b []byte, t time.Time) []byte {
	return be.AppendUint32(b, uint32(t.Round(time.Second).Unix()))
}

func dateTimeBlock() []byte { return appendBlock(nil, blockDateTime, appendTime(nil, time.Now())) }

// endpointBytes encodes a port and an IP address. The zero value has no bytes.
func endpointBytes(a netip.AddrPort) []byte {
	if !a.IsValid() {
		return nil
	}
	return append(be.AppendUint16(nil, a.Port()), a.Addr().AsSlice()...)
}

// parseEndpoint decodes a port and an IP address. It returns the zero value if b is invalid.
func parseEndpoint(b []byte) netip.AddrPort {
	if len(b) != 2+4 && len(b) != 2+16 {
		return netip.AddrPort{}
	}
	ip, _ := netip.AddrFromSlice(b[2:])
	return netip.AddrPortFrom(ip.Unmap(), be.Uint16(b))
}

// timeAndAddress returns the DateTime and Address blocks, which report our time and the peer's
// observed address.
func timeAndAddress(to netip.AddrPort) []byte {
	return appendBlock(dateTimeBlock(), blockAddress, endpointBytes(to))
}

func appendTermination(b []byte, received uint64, reason byte) []byte {
	return appendBlock(b, blockTermination, be.AppendUint64(nil, received), []byte{reason})
}

// infoBlock returns a RouterInfo block, compressed if it would otherwise exceed room bytes. The
// compressed block may still exceed room.
func infoBlock(ri *i2p.RouterInfo, room int) []byte {
	b := appendBlock(nil, blockRouterInfo, []byte{0, wholeInfo}, ri.Bytes())
	if len(b) <= room {
		return b
	}
	var compressed bytes.Buffer
	z, _ := gzip.NewWriterLevel(&compressed, gzip.BestCompression) // the level is valid
	z.Write(ri.Bytes())
	z.Close()
	return appendBlock(b[:0], blockRouterInfo, []byte{flagGzip, wholeInfo}, compressed.Bytes())
}

// parseInfo decodes a RouterInfo block. It does not verify the signature.
func parseInfo(data []byte) (*i2p.RouterInfo, error) {
	if len(data) < 2 {
		return nil, errInfoBlock
	}
	raw := data[2:]
	if data[0]&flagGzip != 0 {
		z, err := gzip.NewReader(bytes.NewReader(raw))
		if err == nil {
			raw, err = io.ReadAll(io.LimitReader(z, i2p.MaxRouterInfo+1))
		}
		if err != nil {
			return nil, errInfoBlock
		}
	}
	if len(raw) > i2p.MaxRouterInfo {
		return nil, errInfoBlock
	}
	return i2p.ParseRouterInfo(raw)
}
