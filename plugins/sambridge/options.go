package sambridge

import (
	"strconv"
	"strings"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/sam"
	"github.com/onelease/onelease/i2p/streaming"
	"github.com/onelease/onelease/internal/protocol/admission"
)

// An optionRow is an I2CP or streaming option that the bridge handles itself.
type optionRow struct {
	name string
	set  func(s *settings, value string)
}

// settings are the objects that options of a SESSION CREATE change.
type settings struct {
	session *session
	streams *streaming.Config
	access  accessList
}

// optionRows are the options of Java's streaming library and I2CP client ("Tunnel, I2CP, and
// Streaming Options") that apply here. A malformed number or flag leaves the default, as in
// Java: programs rely on that. All other options go to the routers' sessions, which ignore
// unknown ones.
var optionRows = []optionRow{
	{"i2cp.dontPublishLeaseSet", func(s *settings, v string) { s.session.dontPublish = sam.ParseFlag(v) }},
	{connectTimeout, func(s *settings, v string) { setConnectTime(&s.session.connectTime, v) }},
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

// readOptions applies the options that are not SAM's own to the session and its streams, and
// passes the others to the routers.
func (s *session) readOptions(cmd *sam.Command, o *onelease.Opening) error {
	set := settings{session: s, streams: &o.Backend.Streams}
	o.Options = i2p.Mapping{}
	for name, value := range cmd.Options() {
		if cmd.Kind.Own(name) {
			continue
		}
		if value == "" { // KEY, KEY= and KEY="" mean true, as on Java
			value = "true"
		}
		s.noteOption(name, value)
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
	if own := s.b.cfg.Limits.Streams; limits.Streams <= 0 || limits.Streams > own {
		limits.Streams = own
	}
	limits.StreamsPerRemote = limits.Streams // one peer may have all, as on Java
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

// An accessList restricts which peers may begin streams.
type accessList struct {
	allow, block bool
	hashes       admission.List
	err          error // of a malformed list, which must not let all peers in
}

// read reads hashes of Destinations, in base64 or as b32 addresses, separated by commas or
// spaces.
func (a *accessList) read(value string) (err error) {
	a.hashes, err = admission.ParseList(strings.FieldsFunc(value, func(r rune) bool { return r == ',' || r == ' ' }))
	return err
}

// filter returns a function for streaming.Limits.Allow. If both options are on, the list has
// the allowed peers, as on Java.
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

// number reads a number as Java's getInt does.
func number(value string) (n int, ok bool) {
	n64, err := strconv.ParseInt(value, 10, 32)
	return int(n64), err == nil
}

// setTime reads milliseconds. 0 and less mean no limit in Java; here the default stays.
func setTime(to *time.Duration, value string, least, most time.Duration) {
	if ms, ok := number(value); ok && ms > 0 {
		*to = min(max(time.Duration(ms)*time.Millisecond, least), most)
	}
}

// setLimit reads a limit; 0 and less mean no limit.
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
	styles
)

// styleRows has the names of styles, and their I2CP protocols.
var styleRows = [styles]struct {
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

// isDatagram reports whether s is a style of datagrams or RAW.
func (s style) isDatagram() bool { return s != styleStream && s != stylePrimary }

// styleOf reads a STYLE. MASTER is the old name of PRIMARY.
func styleOf(name string) (style, bool) {
	if name == "MASTER" {
		return stylePrimary, true
	}
	for s := range styles {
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
	// ListenPort and ListenProtocol are those of received messages and streams; 0 is all that
	// no other subsession has.
	ListenPort     uint16
	ListenProtocol uint8
	// ForwardHost and ForwardPort are the UDP address for received datagrams. With port 0 they
	// go to the control connection.
	ForwardHost string
	ForwardPort uint16
	// Header begins forwarded RAW messages with a line of ports and protocol.
	Header bool
}

const maxPort = 1<<16 - 1

// readPorts reads the options of ports and protocols of a SESSION CREATE or ADD.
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

// optionStyles has the styles for which options of ports and protocols are ("Session Creation
// Request").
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

// uses reports whether an option applies to the session. Others are ignored, as on other
// bridges.
func (s *session) uses(option string) bool { return optionStyles[option](s.Style) }

// checkPrimary refuses options that are for the subsessions of a PRIMARY session, as the Java
// router does: the client would wait for messages that never come.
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

// maxSize returns the largest datagram of the style in bytes ("Sending Repliable or Raw
// Datagrams", "SAM Anonymous (Raw) Datagrams").
func (s style) maxSize() int {
	if s == styleRaw {
		return 32768
	}
	return 31744
}

// tunnelOptions has the limits that routers' bridges apply to options of both directions,
// "inbound." and "outbound.".
var tunnelOptions = map[string]struct{ least, most int }{
	"quantity": {1, i2p.MaxLeases}, "backupQuantity": {0, i2p.MaxLeases}, "length": {0, 7}, "lengthVariance": {-7, 7},
	"priority": {-25, 25}, "IPRestriction": {0, 4},
}

// routerOption returns the value of an option for the routers' sessions. Programs ask for more
// than is possible, or for nonsense, and routers' bridges accept that: a number is brought
// within its limits, and a malformed one is left out, so that the default stays.
func routerOption(name, value string) (string, bool) {
	if strings.HasPrefix(name, "i2p.streaming.") || name == "i2cp.leaseSetEncType" && value == "true" { // it had no value
		return "", false
	}
	direction, what, _ := strings.Cut(name, ".")
	if direction != "inbound" && direction != "outbound" {
		return value, true
	}
	if what == "allowZeroHop" {
		return strconv.FormatBool(sam.ParseFlag(value)), true
	}
	limits, known := tunnelOptions[what]
	if !known {
		return value, true
	}
	n, ok := number(value)
	return strconv.Itoa(min(max(n, limits.least), limits.most)), ok
}
