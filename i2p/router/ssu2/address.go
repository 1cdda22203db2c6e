package ssu2

import (
	"crypto/ecdh"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/onelease/onelease/i2p"
)

// Style is the transport's name in RouterInfos.
const Style = "SSU2"

// Costs of an address, as i2pd publishes them.
const (
	costPublished = 8
	costHidden    = 15
)

// A Family is an IP version. It can index an array of two.
type Family int

// The families.
const (
	IPv4 Family = iota
	IPv6
)

// FamilyOf returns the family of a.
func FamilyOf(a netip.AddrPort) Family {
	if a.Addr().Unmap().Is4() {
		return IPv4
	}
	return IPv6
}

func (f Family) digit() string { return "46"[f : f+1] }

func (f Family) String() string { return "IPv" + f.digit() }

// Keys identify the transport. They must stay the same as long as the router's identity does.
type Keys struct {
	Static *ecdh.PrivateKey
	// Intro is published. It hides headers from observers who do not have the RouterInfo.
	Intro [32]byte
}

// String keeps the private key out of logs.
func (k Keys) String() string { return "ssu2.Keys" }

// GoString keeps the private key out of %#v.
func (k Keys) GoString() string { return k.String() }

// An Introducer relays connection requests to a firewalled router.
type Introducer struct {
	Router  i2p.Hash
	Tag     uint32
	Expires time.Time
}

// Address returns the RouterInfo entry for an open port, which also offers peer tests and
// introductions. An mtu of 0 is omitted.
func (k Keys) Address(host netip.AddrPort, mtu int) i2p.RouterAddress {
	a := k.address(costPublished, "BC", mtu)
	a.Options["host"] = host.Addr().Unmap().String()
	a.Options["port"] = strconv.Itoa(int(host.Port()))
	return a
}

// HiddenAddress returns the RouterInfo entry of a router without an open port.
func (k Keys) HiddenAddress(f Family, mtu int, introducers []Introducer) i2p.RouterAddress {
	a := k.address(costHidden, f.digit(), mtu)
	for i, in := range introducers {
		n := strconv.Itoa(i)
		a.Options["ih"+n] = i2p.Base64.EncodeToString(in.Router[:])
		a.Options["itag"+n] = strconv.FormatUint(uint64(in.Tag), 10)
		a.Options["iexp"+n] = strconv.FormatInt(in.Expires.Unix(), 10)
	}
	return a
}

func (k Keys) address(cost byte, caps string, mtu int) i2p.RouterAddress {
	a := i2p.RouterAddress{
		Cost:  cost,
		Style: Style,
		Options: i2p.Mapping{
			"caps": caps,
			"i":    i2p.Base64.EncodeToString(k.Intro[:]),
			"s":    i2p.Base64.EncodeToString(k.Static.PublicKey().Bytes()),
			"v":    "2",
		},
	}
	if mtu != 0 {
		a.Options["mtu"] = strconv.Itoa(min(max(mtu, minMTU), maxMTU))
	}
	return a
}

// An address is a parsed RouterInfo entry.
type address struct {
	family                           Family
	static, intro                    key
	host                             netip.AddrPort // zero without an open port
	offersTests, offersIntroductions bool
	introducers                      []Introducer // not expired
	introducersExpired               bool         // it lists introducers, and all have expired
}

// addressOf returns a router's first SSU2 address of a family, or nil. It also accepts style "SSU",
// which routers published while they ran both versions on one port.
func addressOf(ri *i2p.RouterInfo, f Family) *address {
	for _, entry := range ri.Addresses {
		o := entry.Options
		if (entry.Style != Style && entry.Style != "SSU") || !slices.Contains(strings.Split(o["v"], ","), "2") {
			continue
		}
		caps := o["caps"]
		a := address{
			family:              f,
			offersTests:         strings.Contains(caps, "B"),
			offersIntroductions: strings.Contains(caps, "C"),
		}
		matches := strings.Contains(caps, f.digit()) || (f == IPv4 && !strings.Contains(caps, "6"))
		if ip, err := netip.ParseAddr(o["host"]); err == nil {
			port, err := strconv.ParseUint(o["port"], 10, 16)
			a.host = netip.AddrPortFrom(ip.Unmap(), uint16(port))
			matches = err == nil && ip.Zone() == "" && FamilyOf(a.host) == f
		}
		if matches && decodeKey(&a.static, o["s"]) && decodeKey(&a.intro, o["i"]) {
			a.introducers = parseIntroducers(o)
			a.introducersExpired = len(a.introducers) == 0 && o["ih0"] != ""
			return &a
		}
	}
	return nil
}

func parseIntroducers(o i2p.Mapping) (introducers []Introducer) {
	for i := range maxIntroducers {
		n := strconv.Itoa(i)
		var router key
		if !decodeKey(&router, o["ih"+n]) {
			continue
		}
		tag, err := strconv.ParseUint(o["itag"+n], 10, 32)
		seconds, _ := strconv.ParseUint(o["iexp"+n], 10, 32) // optional
		if expires := time.Unix(int64(seconds), 0); err == nil && tag != 0 && (seconds == 0 || time.Now().Before(expires)) {
			introducers = append(introducers, Introducer{router, uint32(tag), expires})
		}
	}
	return introducers
}

func decodeKey(k *key, text string) bool {
	b, err := i2p.Base64.DecodeString(text)
	copy(k[:], b)
	return err == nil && len(b) == keySize
}

// Lapsed reports whether all introducers of one of a router's addresses have expired, so that a
// newer RouterInfo is needed to dial it.
func Lapsed(ri *i2p.RouterInfo) bool {
	v4, v6 := addressOf(ri, IPv4), addressOf(ri, IPv6)
	return (v4 != nil && v4.introducersExpired) || (v6 != nil && v6.introducersExpired)
}
