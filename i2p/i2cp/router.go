package i2cp

import (
	"encoding/binary"
	"errors"
	"fmt"
)

// A Router describes a router as a client sees it after connecting. Its methods report the
// capabilities of its version; a Client checks them before it sends a message that some routers do
// not support.
type Router struct {
	// API is the router's I2CP version. i2pd up to 2.57 echoes the client's version, so API equals
	// Version for those routers.
	API string
	// Make is the router's implementation. It is known from API 0.9.62 on; for older routers it
	// makes no difference.
	Make Make
}

// A Make is a router's implementation.
type Make uint8

// The known makes.
const (
	MakeUnknown Make = iota
	MakeI2PD
	MakeJava
)

// API versions at which the behaviour of routers changed.
const (
	// apiX25519 is the first version that accepts a LeaseSet2 with an X25519 key.
	apiX25519 = 9_046
	// apiOwnStores is Java I2P 2.4, which stores LeaseSets separately for each client.
	apiOwnStores = 9_061
	// apiReportsLimits is Java I2P 2.5, which reports the router's own bandwidth; i2pd does not.
	apiReportsLimits = 9_062
	// apiLookupOptions is Java I2P 2.10, which returns a LeaseSet's options. Older versions
	// close the connection when a client asks for them.
	apiLookupOptions = 9_067
	// apiHybrid is i2pd 2.58 and Java I2P 2.10, which support hybrid post-quantum encryption.
	apiHybrid = 9_067
	// apiInverted to apiInvertedLast are i2pd 2.58 and 2.59, which invert dontPublishLeaseSet,
	// and Java I2P 2.10 and 2.11, which do not.
	apiInverted, apiInvertedLast = 9_067, 9_068
)

// number returns the version as a comparable number, 0 if it is malformed.
func (r Router) number() int {
	var major, minor, patch int
	if n, _ := fmt.Sscanf(r.API, "%d.%d.%d", &major, &minor, &patch); n != 3 {
		return 0
	}
	return major*1_000_000 + minor*1_000 + patch
}

// olderThan reports whether the router's version is older than api.
func (r Router) olderThan(api int) bool { return r.number() != 0 && r.number() < api }

// LooksUpOptions reports whether the router supports a HostLookup for the options of a
// LeaseSet.
func (r Router) LooksUpOptions() bool {
	return r.number() >= apiLookupOptions && r.Make != MakeI2PD
}

// InvertsDontPublish reports whether the router publishes the LeaseSet of a session with
// "i2cp.dontPublishLeaseSet=true", and does not with "false". The answer is unknown for a router
// that has an affected API version but is identified as neither i2pd nor Java I2P.
func (r Router) InvertsDontPublish() (inverts, known bool) {
	switch api := r.number(); {
	case api == 0:
		return false, false
	case api < apiInverted || api > apiInvertedLast:
		return false, true
	}
	return r.Make == MakeI2PD, r.Make != MakeUnknown
}

// MayReadHybrid reports whether the router's version supports encryption types 5 to 7, with a
// post-quantum key exchange. Whether the router does also depends on its build.
func (r Router) MayReadHybrid() bool { return r.number() >= apiHybrid }

// SharesStore reports whether all clients of the router share one store of LeaseSets. A lookup
// may then find the LeaseSet of another client, published or not.
func (r Router) SharesStore() bool { return r.olderThan(apiOwnStores) }

// checkVersion returns ErrOutdated if the router cannot serve a Client.
func (r Router) checkVersion() error {
	if r.olderThan(apiX25519) {
		return fmt.Errorf("%w: API version is %.20s, but 0.9.46 is needed", ErrOutdated, r.API)
	}
	return nil
}

// PublishesLatest reports whether the router publishes its newest LeaseSet once a minute, as Java
// I2P does. Other routers publish every LeaseSet, and one that arrives too soon delays publication.
func (r Router) PublishesLatest() bool { return r.Make == MakeJava || r.SharesStore() }

// getMake determines the router's implementation. A router that answers only the second GetDate
// does not support GetBandwidthLimits.
func (s *session) getMake() error {
	if s.router.number() < apiReportsLimits {
		return nil
	}
	for _, m := range []encoder{GetBandwidthLimits{}, s.getDate()} {
		if err := s.sendFrame(m); err != nil && !errors.Is(err, ErrNoSession) {
			return err
		}
	}
	kind, body, err := s.awaitAny(TypeBandwidthLimits, TypeSetDate)
	if err != nil || kind == TypeSetDate {
		return err
	}
	m, err := ParseBandwidthLimits(body)
	if err != nil {
		return fmt.Errorf("%w: %w", ErrProtocol, err)
	}
	s.router.Make = m.routerMake()
	return nil
}

// GetBandwidthLimits asks for BandwidthLimits.
type GetBandwidthLimits struct{}

// AppendFrame appends m as a frame.
func (GetBandwidthLimits) AppendFrame(b []byte) ([]byte, error) {
	return endFrame(beginFrame(b, TypeGetBandwidthLimits), len(b), nil)
}

// limitFields is the number of fields in BandwidthLimits; the last nine are undefined.
const limitFields = 16

// BandwidthLimits are the bandwidth limits of a router ("BandwidthLimitsMessage"), in KB/s.
type BandwidthLimits struct {
	// ClientIn and ClientOut are for clients.
	ClientIn, ClientOut uint32
	// RouterIn to RouterOutBurst are for the router, and BurstTime is in seconds. Java I2P
	// reports them since 2.5; i2pd sends 0.
	RouterIn, RouterInBurst, RouterOut, RouterOutBurst, BurstTime uint32
}

// AppendFrame appends m as a frame.
func (m BandwidthLimits) AppendFrame(b []byte) ([]byte, error) {
	start := len(b)
	b = beginFrame(b, TypeBandwidthLimits)
	fields := [limitFields]uint32{m.ClientIn, m.ClientOut, m.RouterIn, m.RouterInBurst, m.RouterOut, m.RouterOutBurst, m.BurstTime}
	for _, field := range fields {
		b = binary.BigEndian.AppendUint32(b, field)
	}
	return endFrame(b, start, nil)
}

// ParseBandwidthLimits reads the body of a BandwidthLimits.
func ParseBandwidthLimits(body []byte) (BandwidthLimits, error) {
	c := cursor{rest: body}
	m := BandwidthLimits{
		ClientIn:       c.uint32(),
		ClientOut:      c.uint32(),
		RouterIn:       c.uint32(),
		RouterInBurst:  c.uint32(),
		RouterOut:      c.uint32(),
		RouterOutBurst: c.uint32(),
		BurstTime:      c.uint32(),
	}
	return m, c.done(TypeBandwidthLimits)
}

// routerMake returns the make of the router that sends these limits.
func (m BandwidthLimits) routerMake() Make {
	if m.BurstTime > 0 {
		return MakeJava
	}
	return MakeI2PD
}
