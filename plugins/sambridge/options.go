package sambridge

import (
	"strconv"
	"strings"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/admission"
	"github.com/onelease/onelease/i2p/sam"
	"github.com/onelease/onelease/i2p/streaming"
)

// An optionRow is an I2CP or streaming option that the bridge handles itself, with the function
// that applies it.
type optionRow struct {
	name string
	set  func(s *settings, value string)
}

// settings holds the objects that the options of a SESSION CREATE modify.
type settings struct {
	session *session
	streams *streaming.Config
	access  accessList
}

// optionRows are the options of Java I2P's streaming library and I2CP client ("Tunnel, I2CP, and
// Streaming Options") that apply here. A malformed number or flag leaves the default, as in Java
// I2P, and programs rely on that. All other options go to the routers' sessions, which ignore
// unknown ones.
var optionRows = []optionRow{
	{"i2cp.dontPublishLeaseSet", func(s *settings, v string) { s.session.dontPublish = sam.ParseFlag(v) }},
	{"i2p.streaming.connectDelay", func(s *settings, v string) { setTime(&s.session.connectDelay, v, time.Millisecond, 10*time.Second) }},
	{connectTimeoutOption, func(s *settings, v string) { setConnectTime(&s.session.connectTime, v) }},
	{"i2p.streaming.inactivityTimeout", func(s *settings, v string) {
		setTime(&s.streams.IdleTimeout, v, 10*time.Second, 24*time.Hour)
	}},
	{"i2p.streaming.answerPings", func(s *settings, v string) { s.streams.NoPongs = !sam.ParseFlag(v) }},
	{"i2p.streaming.maxMessageSize", func(s *settings, v string) {
		if n, ok := number(v); ok {
			s.streams.MaxPayload = min(max(n, 512), 32<<10)
		}
	}},
	{"i2p.streaming.maxConcurrentStreams", func(s *settings, v string) { setLimit(&s.streams.Limits.Streams, v) }},
	{"i2p.streaming.maxConnsPerMinute", func(s *settings, v string) { setLimit(&s.streams.Limits.PerMinute, v) }},
	{"i2p.streaming.maxConnsPerHour", func(s *settings, v string) { setLimit(&s.streams.Limits.PerHour, v) }},
	{"i2p.streaming.maxConnsPerDay", func(s *settings, v string) { setLimit(&s.streams.Limits.PerDay, v) }},
	{"i2p.streaming.maxTotalConnsPerMinute", func(s *settings, v string) { setLimit(&s.streams.Limits.TotalPerMinute, v) }},
	{"i2p.streaming.maxTotalConnsPerHour", func(s *settings, v string) { setLimit(&s.streams.Limits.TotalPerHour, v) }},
	{"i2p.streaming.maxTotalConnsPerDay", func(s *settings, v string) { setLimit(&s.streams.Limits.TotalPerDay, v) }},
	{"i2cp.enableAccessList", func(s *settings, v string) { s.access.allow = sam.ParseFlag(v) }},
	{"i2cp.enableBlackList", func(s *settings, v string) { s.access.block = sam.ParseFlag(v) }},
	{"i2cp.accessList", func(s *settings, v string) { s.access.err = s.access.read(v) }},
}

// readOptions applies the I2CP and streaming options in cmd to the session and its streams, and
// passes the remaining non-SAM options to the routers.
func (s *session) readOptions(cmd *sam.Command, o *onelease.Opening) error {
	set := settings{session: s, streams: &o.Backend.Streams}
	o.Options = i2p.Mapping{}
	for name, value := range cmd.Options() {
		if cmd.Kind.Own(name) {
			continue
		}
		if value == "" { // KEY, KEY= and KEY="" mean true, as in Java I2P
			value = "true"
		}
		s.recordOption(name, value)
		if row := optionOf(name); row != nil {
			row.set(&set, value)
		}
		if value, ok := routerOption(name, value); ok {
			o.Options[name] = value
		}
	}
	if err := set.access.err; err != nil {
		return sam.Refusef(sam.ResultI2PError, "option i2cp.accessList: %v", err)
	}
	limits := &o.Backend.Streams.Limits
	if bridgeLimit := s.b.cfg.Limits.Streams; limits.Streams <= 0 || limits.Streams > bridgeLimit {
		limits.Streams = bridgeLimit
	}
	limits.StreamsPerRemote = limits.Streams // one peer may use all of them, as in Java I2P
	limits.Allow = set.access.filter()
	return nil
}

func optionOf(name string) *optionRow {
	for i := range optionRows {
		if optionRows[i].name == name {
			return &optionRows[i]
		}
	}
	return nil
}

// An accessList restricts which peers may open streams.
type accessList struct {
	allow, block bool
	hashes       admission.List
	err          error // set if the list is malformed; the session then fails rather than admit all peers
}

// read parses hashes of Destinations, in base64 or as b32 addresses, separated by commas or spaces.
func (a *accessList) read(value string) (err error) {
	a.hashes, err = admission.ParseList(strings.FieldsFunc(value, func(r rune) bool { return r == ',' || r == ' ' }))
	return err
}

// filter returns a function for streaming.Limits.Allow. If both allow and block are set, the list
// is an allowlist, as in Java I2P.
func (a *accessList) filter() func(i2p.Hash) bool {
	hashes := a.hashes
	switch {
	case a.allow:
		return func(h i2p.Hash) bool { return hashes[h] }
	case a.block:
		return func(h i2p.Hash) bool { return !hashes[h] }
	}
	return nil
}

// number parses a number as Java I2P's getInt does.
func number(value string) (n int, ok bool) {
	n64, err := strconv.ParseInt(value, 10, 32)
	return int(n64), err == nil
}

// setTime parses a number of milliseconds, and clamps it to the given range. For zero or less,
// which Java I2P reads as no limit, it keeps the default.
func setTime(to *time.Duration, value string, lo, hi time.Duration) {
	if ms, ok := number(value); ok && ms > 0 {
		*to = min(max(time.Duration(ms)*time.Millisecond, lo), hi)
	}
}

// setLimit parses a limit. Zero or less means no limit.
func setLimit(to *int, value string) {
	n, ok := number(value)
	switch {
	case ok && n > 0:
		*to = n
	case ok:
		*to = -1
	}
}

// A style is the kind of a session.
type style uint8

const (
	styleStream style = iota
	styleDatagram
	styleDatagram2
	styleDatagram3
	styleRaw
	stylePrimary
	numStyles
)

// styleRows holds the names of the styles, and their I2CP protocols.
var styleRows = [numStyles]struct {
	name     string
	protocol uint8
}{
	styleStream:    {"STREAM", 6},
	styleDatagram:  {"DATAGRAM", 17},
	styleDatagram2: {"DATAGRAM2", 19},
	styleDatagram3: {"DATAGRAM3", 20},
	styleRaw:       {"RAW", 18},
	stylePrimary:   {"PRIMARY", 0},
}

// String returns the style as SAM spells it.
func (s style) String() string { return styleRows[s].name }

// isDatagram reports whether s is one of the datagram styles, or RAW.
func (s style) isDatagram() bool { return s != styleStream && s != stylePrimary }

// styleOf parses a STYLE. MASTER is the old name of PRIMARY.
func styleOf(name string) (style, bool) {
	if name == "MASTER" {
		return stylePrimary, true
	}
	for s := range numStyles {
		if styleRows[s].name == name {
			return s, true
		}
	}
	return 0, false
}

// ports are a session's ports and protocols.
type ports struct {
	FromPort, ToPort uint16
	// Protocol is the I2CP protocol of sent messages.
	Protocol uint8
	// ListenPort and ListenProtocol select the messages and streams that the session receives. A
	// value of 0 matches everything that no other subsession listens for.
	ListenPort     uint16
	ListenProtocol uint8
	// ForwardHost and ForwardPort are the UDP address for received datagrams. With port 0 they
	// go to the control connection.
	ForwardHost string
	ForwardPort uint16
	// Header prefixes forwarded RAW messages with a line that gives their ports and protocol.
	Header bool
}

const maxPort = 1<<16 - 1

// readPorts parses the port and protocol options of a SESSION CREATE or ADD.
func (s *session) readPorts(cmd *sam.Command) error {
	if err := s.checkPrimary(cmd); err != nil {
		return err
	}
	var err error
	number := func(option string, fallback, limit int) int {
		if !s.uses(option) {
			return fallback
		}
		n, e := cmd.Number(option, fallback, limit)
		if err == nil && e != nil {
			err = sam.Refusef(sam.ResultI2PError, "%v", e)
		}
		return n
	}
	p := &s.ports
	p.FromPort = uint16(number("FROM_PORT", 0, maxPort))
	p.ToPort = uint16(number("TO_PORT", 0, maxPort))
	p.Protocol = uint8(number("PROTOCOL", int(styleRows[s.Style].protocol), 255))
	p.ForwardPort = uint16(number("PORT", 0, maxPort))
	if p.ForwardPort != 0 {
		p.ForwardHost = cmd.Value("HOST")
	}
	p.ListenProtocol = p.Protocol
	if s.primary != nil {
		p.ListenPort = uint16(number("LISTEN_PORT", int(p.FromPort), maxPort))
		p.ListenProtocol = uint8(number("LISTEN_PROTOCOL", int(p.Protocol), 255))
	}
	if err != nil {
		return err
	}
	p.Header = s.Style == styleRaw && cmd.Flag("HEADER", false)
	if err := s.checkPorts(); err != nil {
		return err
	}
	return s.checkPackets()
}

// optionStyles maps each port and protocol option to the styles that it applies to ("Session
// Creation Request").
var optionStyles = map[string]func(style) bool{
	"PORT":            style.isDatagram,
	"HOST":            style.isDatagram,
	"FROM_PORT":       style.notPrimary,
	"TO_PORT":         style.notPrimary,
	"PROTOCOL":        style.isRaw,
	"LISTEN_PORT":     style.notPrimary,
	"LISTEN_PROTOCOL": style.isRaw,
}

func (s style) isRaw() bool      { return s == styleRaw }
func (s style) notPrimary() bool { return s != stylePrimary }

// uses reports whether an option applies to the session's style. Options that do not apply are
// ignored, as on other bridges.
func (s *session) uses(option string) bool { return optionStyles[option](s.Style) }

// checkPrimary refuses subsession options on a PRIMARY session, as Java I2P does. Otherwise the
// client would wait for messages that never arrive.
func (s *session) checkPrimary(cmd *sam.Command) error {
	for option := range cmd.Options() {
		if s.Style == stylePrimary && optionStyles[option] != nil {
			return sam.Refusef(sam.ResultI2PError, "%s is not for STYLE=%v; leave it out", option, s.Style)
		}
	}
	return nil
}

func (s *session) checkPorts() error {
	streaming := styleRows[styleStream].protocol
	switch p := &s.ports; {
	case s.Style == styleRaw && (p.Protocol == streaming || p.ListenProtocol == streaming):
		return sam.Refusef(sam.ResultI2PError, "protocol %d is for streams; choose another for RAW", streaming)
	case s.Style == styleStream && s.primary != nil && p.ListenPort != 0 && p.ListenPort != p.FromPort:
		return sam.Refusef(sam.ResultI2PError, "LISTEN_PORT=%d: with STREAM it must be FROM_PORT or 0", p.ListenPort)
	}
	return nil
}

// maxSize returns the size in bytes of the style's largest datagram ("Sending Repliable or Raw
// Datagrams", "SAM Anonymous (Raw) Datagrams").
func (s style) maxSize() int {
	if s == styleRaw {
		return 32768
	}
	return 31744
}

// tunnelOptions holds the ranges to which the bridges of stock routers clamp the "inbound." and
// "outbound." options.
var tunnelOptions = map[string]struct{ lo, hi int }{
	"quantity": {1, i2p.MaxLeases}, "backupQuantity": {0, i2p.MaxLeases}, "length": {0, 7}, "lengthVariance": {-7, 7},
	"priority": {-25, 25}, "IPRestriction": {0, 4},
}

// routerOption returns the value of an option to pass to the routers' sessions, or false if the
// option is to be omitted. Programs request impossible or malformed values, and the bridges of
// stock routers accept them. A number is therefore clamped to its range, and a malformed number is
// omitted, so that the default applies.
func routerOption(name, value string) (string, bool) {
	if strings.HasPrefix(name, "i2p.streaming.") || (name == "i2cp.leaseSetEncType" && value == "true") { // the option had no value
		return "", false
	}
	direction, setting, _ := strings.Cut(name, ".")
	if direction != "inbound" && direction != "outbound" {
		return value, true
	}
	if setting == "allowZeroHop" {
		return strconv.FormatBool(sam.ParseFlag(value)), true
	}
	limits, known := tunnelOptions[setting]
	if !known {
		return value, true
	}
	n, ok := number(value)
	return strconv.Itoa(min(max(n, limits.lo), limits.hi)), ok
}
