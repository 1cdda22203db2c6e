package simnet

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"net"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/i2cp"
	"github.com/onelease/onelease/internal/coalesce"
)

const (
	// maxSendQueue is how many bytes may be queued for a client before messages to it are dropped
	// (i2pd I2CP.h, I2CP_MAX_SEND_QUEUE_SIZE).
	maxSendQueue = 1 << 20
	// flushTimeout limits how long a closing connection waits for its last frames to be written.
	flushTimeout = second
)

// A session is one I2CP connection, and the I2CP session on it. Its goroutine reads; frames to
// the client go through out, which never blocks.
type session struct {
	router *Router
	conn   net.Conn
	frames *i2cp.FrameReader
	out    *coalesce.Writer
	tap    atomic.Pointer[Tap] // gets the client's messages, for benchmarks

	// The remaining fields are guarded by net.mu.
	id              uint16
	dest            *destination // nil before CreateSession
	reportsAccepted bool         // reports "accepted" for each message
	lastMessageID   uint32       // last message ID
}

func newSession(r *Router, conn net.Conn) *session {
	return &session{
		router:          r,
		conn:            conn,
		frames:          i2cp.NewFrameReader(conn),
		out:             coalesce.New(conn, maxSendQueue),
		id:              i2cp.NoSession,
		reportsAccepted: true,
	}
}

// serve handles frames until the connection closes.
func (s *session) serve() {
	defer s.finish()
	if err := s.frames.ReadProtocolByte(); err != nil {
		return
	}
	for {
		t, body, err := s.frames.Next()
		if err != nil {
			return
		}
		if tap := s.tap.Load(); tap != nil && tap.intercept(t, body) {
			continue
		}
		s.waitThawed()
		if err := s.handle(t, body); err != nil {
			s.router.net.log.Debug("I2CP session closed", "router", s.router.cfg.Name, "err", err)
			return
		}
	}
}

// finish removes the session from its router, then flushes the queued frames to the client.
func (s *session) finish() {
	n := s.router.net
	n.mu.Lock()
	delete(s.router.sessions, s)
	if s.dest != nil && !s.dest.closed {
		s.dest.observeLocked(EventSessionDown, nil, "")
		s.dest.closeLocked()
	}
	n.mu.Unlock()
	s.conn.SetWriteDeadline(time.Now().Add(flushTimeout))
	s.out.Close()
	s.conn.Close()
}

// waitThawed blocks while the router is frozen.
func (s *session) waitThawed() {
	s.router.net.mu.Lock()
	thawed := s.router.thawed
	s.router.net.mu.Unlock()
	select {
	case <-thawed:
	case <-s.router.net.ctx.Done():
	}
}

// write queues a frame; it may be called with or without the lock.
func (s *session) write(frame func(b []byte) ([]byte, error)) error {
	var encodeErr error
	err := s.out.Append(func(b []byte) []byte {
		b, encodeErr = frame(b)
		return b
	})
	if err == nil {
		err = encodeErr
	}
	return err
}

// requestLeases implements client.
func (s *session) requestLeases(leases []i2p.Lease) {
	s.write(i2cp.RequestVariableLeaseSet{Session: s.id, Leases: leases}.AppendFrame)
}

// deliver implements client.
func (s *session) deliver(payload []byte) bool {
	s.lastMessageID++
	return s.inject(s.lastMessageID, payload) == nil
}

// inject queues a message without allocating.
func (s *session) inject(id uint32, payload []byte) error {
	m := i2cp.MessagePayload{Session: s.id, ID: id, Payload: payload}
	return s.out.Append(func(b []byte) []byte {
		b, _ = m.AppendFrame(b) // it cannot be too large, since the payload came in a frame
		return b
	})
}

// status implements client. No status is sent for nonce 0 (i2pd I2CP.cpp,
// SendMessageStatusMessage).
func (s *session) status(nonce uint32, status i2cp.Status) {
	if nonce == 0 {
		return
	}
	s.lastMessageID++
	s.write(i2cp.MessageStatus{Session: s.id, ID: s.lastMessageID, Status: status, Nonce: nonce}.AppendFrame)
}

// disconnect implements client. It sends the reason if the router's profile calls for that, and
// stops the read loop.
func (s *session) disconnect(reason string) {
	if s.router.cfg.Profile.I2CP.Disconnects {
		s.write(i2cp.Disconnect{Reason: reason}.AppendFrame)
	}
	s.conn.SetReadDeadline(time.Unix(1, 0))
}

// malformed returns the error for input that closes the session.
func malformed(err error) error { return fmt.Errorf("malformed input: %w", err) }

var _ client = (*session)(nil)

// defaultQuantity is the number of inbound tunnels (i2pd Destination.h,
// DEFAULT_INBOUND_TUNNELS_QUANTITY).
const defaultQuantity = 5

// The session options that this package uses.
const (
	optionQuantity    = "inbound.quantity"
	optionDontPublish = "i2cp.dontPublishLeaseSet"
	optionReliability = "i2cp.messageReliability"
	optionPeers       = "explicitPeers"
	optionTransient   = "i2cp.leaseSetTransientPublicKey"
)

// handle handles one frame. An error closes the connection.
func (s *session) handle(t i2cp.MessageType, body []byte) error {
	n := s.router.net
	n.mu.Lock()
	defer n.mu.Unlock()
	if s.router.state == routerDown {
		return ErrRouterDown
	}
	switch t {
	case i2cp.TypeGetDate:
		return s.getDate(body)
	case i2cp.TypeCreateSession:
		return s.createSession(body)
	case i2cp.TypeReconfigureSession:
		return s.reconfigure(body)
	case i2cp.TypeDestroySession:
		return s.destroy()
	case i2cp.TypeCreateLeaseSet2:
		return s.createLeaseSet(body)
	case i2cp.TypeSendMessage, i2cp.TypeSendMessageExpires:
		return s.sendMessage(t, body)
	case i2cp.TypeHostLookup:
		return s.hostLookup(body)
	case i2cp.TypeGetBandwidthLimits:
		if limits := s.router.cfg.Profile.I2CP.Limits; limits != (i2cp.BandwidthLimits{}) {
			return s.write(limits.AppendFrame)
		}
	}
	return nil // i2pd I2CP.cpp, HandleMessage: unknown types are ignored
}

func (s *session) getDate(body []byte) error {
	m, err := i2cp.ParseGetDate(body)
	if err != nil {
		return malformed(err)
	}
	version := cmp.Or(s.router.cfg.Profile.APIVersion, m.Version)
	return s.write(i2cp.SetDate{Date: time.Now(), Version: version}.AppendFrame)
}

func (s *session) sessionStatus(state i2cp.SessionState) error {
	return s.write(i2cp.SessionStatus{Session: s.id, State: state}.AppendFrame)
}

// createSession refuses as i2pd does: with "invalid" for a bad configuration and for a
// Destination that the router already has, with "refused" for a second session on one
// connection.
func (s *session) createSession(body []byte) error {
	if s.dest != nil {
		return s.sessionStatus(i2cp.SessionRefused)
	}
	config, err := i2cp.ParseSessionConfig(body)
	if err == nil {
		err = config.Verify()
	}
	if err == nil {
		err = s.checkConfig(&config)
	}
	if err != nil || s.router.dests[config.Destination.Hash()] != nil {
		return s.sessionStatus(i2cp.SessionInvalid)
	}
	s.id = uint16(s.router.rng.UintN(uint(i2cp.NoSession)))
	s.reportsAccepted = config.Options[optionReliability] != "none"
	rules := &s.router.cfg.Profile.I2CP
	s.dest = s.router.newDestinationLocked(s, config.Destination, quantityOf(config.Options, defaultQuantity),
		rules.publishes(config.Options, true))
	s.dest.options = config.Options
	s.dest.restrictLocked(config.Options[optionPeers])
	s.dest.startLocked()
	s.dest.observeLocked(EventSessionUp, nil, "")
	return s.sessionStatus(i2cp.SessionCreated)
}

// checkConfig rejects correctly signed configurations that the router's profile does not accept.
func (s *session) checkConfig(config *i2cp.SessionConfig) error {
	rules := &s.router.cfg.Profile.I2CP
	if _, offline := config.Options[optionTransient]; offline && !rules.Offline {
		return errors.New("session configuration is not signed by the Destination's key")
	}
	tolerance := rules.DateWithin
	if off := time.Since(config.Date).Abs(); tolerance > 0 && off > tolerance {
		return fmt.Errorf("session configuration's date is off by %v", off)
	}
	return nil
}

// quantityOf reads the number of inbound tunnels, clamped to the valid range. It returns old if the
// option is missing or malformed.
func quantityOf(options i2p.Mapping, old int) int {
	n, err := strconv.Atoi(options[optionQuantity])
	if err != nil {
		return old
	}
	return min(max(n, 1), i2p.MaxLeases)
}

// publishes interprets "i2cp.dontPublishLeaseSet" according to the router's profile.
func (r *I2CPRules) publishes(options i2p.Mapping, old bool) bool {
	value, ok := options[optionDontPublish]
	if !ok {
		return old
	}
	return (value == "true") == r.DontPublishInverted
}

func (s *session) reconfigure(body []byte) error {
	m, err := i2cp.ParseReconfigureSession(body)
	if err != nil {
		return malformed(err)
	}
	config, err := i2cp.ParseSessionConfig(m.Config)
	if err == nil {
		err = config.Verify()
	}
	if err != nil || s.dest == nil || m.Session != s.id || config.Destination != s.dest.dest {
		return s.sessionStatus(i2cp.SessionInvalid)
	}
	d := s.dest
	d.public = s.router.cfg.Profile.I2CP.publishes(config.Options, d.public)
	d.quantity = quantityOf(config.Options, d.quantity)
	replace := s.router.net.cfg.Tunnels.Replace
	d.fillPoolLocked(replace/2, replace+replace/2) // within 5 to 15 s (observed with i2pd)
	return s.sessionStatus(i2cp.SessionUpdated)
}

var errDestroyed = errors.New("session destroyed by its client")

func (s *session) destroy() error {
	if s.router.cfg.Profile.I2CP.Disconnects {
		s.write(i2cp.Disconnect{Reason: "session destroyed"}.AppendFrame)
	} else {
		s.sessionStatus(i2cp.SessionDestroyed)
	}
	return errDestroyed
}

// createLeaseSet installs a LeaseSet. Depending on the router's profile, an invalid one is silently
// dropped or closes the session.
func (s *session) createLeaseSet(body []byte) error {
	m, err := i2cp.ParseCreateLeaseSet2(body)
	if s.dest == nil || (err == nil && m.Session != s.id) {
		return nil
	}
	if err == nil {
		err = s.dest.installLocked(bytes.Clone(m.LeaseSet), m.Keys)
	}
	if err == nil {
		return nil
	}
	if !s.router.cfg.Profile.I2CP.InvalidEnds {
		s.router.net.log.Debug("LeaseSet dropped", "router", s.router.cfg.Name, "err", err)
		return nil
	}
	s.write(i2cp.Disconnect{Reason: "invalid LeaseSet"}.AppendFrame)
	return err
}

// sendMessage reports "accepted" first and then, depending on the router's profile, the status of
// the message.
func (s *session) sendMessage(t i2cp.MessageType, body []byte) error {
	m, err := i2cp.ParseSendMessage(t, body)
	if err != nil {
		return malformed(err)
	}
	if s.dest == nil || m.Session != s.id {
		return nil
	}
	if !s.dest.readyLocked() && !s.dest.isLoopbackLocked(m.To.Hash()) {
		s.status(m.Nonce, i2cp.StatusNoLocalTunnels)
		return nil
	}
	if s.reportsAccepted {
		s.status(m.Nonce, i2cp.StatusAccepted)
	}
	s.dest.sendLocked(m.To.Hash(), bytes.Clone(m.Payload), m.Nonce)
	return nil
}

var errLookupKind = errors.New("bad type")

func (s *session) hostLookup(body []byte) error {
	m, err := i2cp.ParseHostLookup(body)
	if err != nil {
		return malformed(err)
	}
	if m.Session != s.id && m.Session != i2cp.NoSession {
		return nil
	}
	rules := &s.router.cfg.Profile.I2CP
	supported := (!m.Kind.Options() && m.Kind <= i2cp.LookupOptionsByName) || (m.Kind.Options() && rules.LooksUpOptions)
	if !supported && rules.LookupEnds {
		return malformed(errLookupKind) // Java I2P data/i2cp/HostLookupMessage, doReadMessage
	}
	hash, ok := m.Hash, true
	if m.Kind == i2cp.LookupByName || m.Kind == i2cp.LookupOptionsByName {
		hash, ok = s.router.net.resolveLocked(m.Name)
	}
	reply := func(raw []byte) { s.hostReply(m, ok, raw) }
	switch {
	case !supported:
		s.hostReply(m, false, nil)
	case !ok:
		reply(nil)
	case s.dest == nil:
		s.router.lookupLocked(hash, reply)
	case s.dest.leaseSets[hash] != nil:
		reply(s.dest.leaseSets[hash].raw)
	case !s.dest.readyLocked():
		reply(nil)
	default:
		s.dest.lookupForClientLocked(hash, reply)
	}
	return nil
}

// hostReply replies to a lookup. known reports whether the name was resolved, and raw is the
// LeaseSet that was found, or nil.
func (s *session) hostReply(request i2cp.HostLookup, known bool, raw []byte) {
	m := i2cp.HostReply{Session: s.id, Request: request.Request, Result: i2cp.HostFailure}
	dest, _, err := i2p.ParseDestination(raw)
	switch {
	case err == nil:
		m.Result = i2cp.HostFound
		m.Destination = dest
	case known && request.Kind.Options():
		m.Result = i2cp.HostNoLeaseSet
	}
	if m.Result == i2cp.HostFound && request.Kind.Options() {
		m.Options = i2p.Mapping{}
		if ls, _, err := i2p.ParseLeaseSet2(raw); err == nil && ls.Options != nil {
			m.Options = ls.Options
		}
	}
	s.write(m.AppendFrame)
}
