package sam

import (
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/onelease/onelease/i2p"
)

// createTimeout is how long a SESSION CREATE waits for the router. A frontend's leases may be in a
// LeaseSet as soon as the frontend serves, so its backends must already be attached by then. A
// backend that was refused and retried every few seconds would miss the first packets. The timeout
// is shorter than ClientConfig.HandshakeTimeout.
const createTimeout = 8 * time.Second

// errRouterDown is the reply to a SESSION CREATE that has waited for createTimeout.
var errRouterDown = Refusef(ResultI2PError, "the router is down; use another frontend or try again")

// pendingCreates are the connections whose SESSION CREATE waits for the Router. No Router method is
// called while mu is held.
type pendingCreates struct {
	mu    sync.Mutex
	conns map[*conn]struct{}
}

// RouterUp reports that Router.Destination may now succeed, so that waiting sessions can start. It does
// not block, and a Router may call it with its own locks held.
func (s *Server) RouterUp() {
	s.creates.mu.Lock()
	defer s.creates.mu.Unlock()
	for c := range s.creates.conns {
		c.Conn.SetReadDeadline(time.Unix(1, 0)) // interrupts its pending read
	}
}

// add registers c. It must be called before Router.Destination, so that no RouterUp call is missed.
func (w *pendingCreates) add(c *conn) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.conns[c] = struct{}{}
	c.Conn.SetReadDeadline(time.Now().Add(createTimeout))
}

func (w *pendingCreates) remove(c *conn) {
	w.mu.Lock()
	defer w.mu.Unlock()
	delete(w.conns, c)
	c.Conn.SetReadDeadline(time.Time{})
}

func (c *conn) onSessionCreate() error {
	if c.session != nil || c.pendingCreate != nil {
		c.reply(KindSessionStatus, Refusef(ResultI2PError, "this connection has a session; open another connection"))
		return nil
	}
	c.s.creates.add(c)
	err := c.create(&c.Command)
	if err == errRouterDown {
		c.pendingCreate = c.Command.clone()
		return nil
	}
	return c.finishCreate(err)
}

// retryCreate retries the pending SESSION CREATE, when the Router is up or has been down for too
// long.
func (c *conn) retryCreate() error {
	cmd := c.pendingCreate
	c.pendingCreate = nil
	return c.finishCreate(c.create(cmd))
}

// create creates the session of a SESSION CREATE. It parses the command again on each call, since
// the stream ID key may have arrived in the meantime.
func (c *conn) create(cmd *Command) error {
	ss, err := newSession(c, cmd)
	if err == nil {
		err = c.s.add(ss, cmd.Value("DESTINATION"))
	}
	if err != nil {
		return err
	}
	c.session = ss
	if ss.backend != nil {
		go ss.watchSilence(c.ctx)
	}
	return nil
}

// finishCreate stops waiting for the Router. The connection stays open, with or without a session.
func (c *conn) finishCreate(err error) error {
	c.s.creates.remove(c)
	if err != nil {
		c.reply(KindSessionStatus, err)
	}
	return nil
}

// maxID is the longest session ID in bytes.
const maxID = 128

// A session attaches a backend to the hosted Destination. It lives as long as the connection
// that created it.
type session struct {
	id   string
	conn *conn
	// local is set instead of conn for a Local.
	local func(Packet)
	// defaults holds the default ports and protocol for outgoing packets.
	defaults Packet
	// listenProtocol and listenPort choose the packets to deliver; 0 is all.
	listenProtocol uint8
	listenPort     uint16
	// wantsStatus means that RAW SEND may request a status by ID.
	wantsStatus bool
	// wantsDrain asks for SESSION DRAIN; drainSent is the state that was sent last, under the
	// Server's lock.
	wantsDrain, drainSent bool
	// wantsLeaseSets asks for SESSION LEASESET; see SetPublished.
	wantsLeaseSets bool
	// wantsPeers is SEND_PEERS; see PeerRouter.
	wantsPeers bool
	// backend is set if the backend has a name.
	backend *backend

	delivered, dropped, sent, refused atomic.Uint64
}

// matches reports whether the session listens to packets like p.
func (ss *session) matches(p *Packet) bool {
	return (ss.listenProtocol == 0 || ss.listenProtocol == p.Protocol) &&
		(ss.listenPort == 0 || ss.listenPort == p.ToPort)
}

// deliver queues a packet for the backend, or drops and counts it.
func (ss *session) deliver(p Packet) bool {
	var err error
	switch {
	case ss.local != nil:
		ss.local(p)
	case ss.wantsPeers:
		err = ss.conn.w.Append(func(b []byte) []byte { return appendReceivedFrom(b, p) })
	default:
		ports := ss.conn.Minor >= 2
		err = ss.conn.w.Append(func(b []byte) []byte { return AppendRawReceived(b, p, ports) })
	}
	if err != nil {
		ss.dropped.Add(1)
		return false
	}
	ss.delivered.Add(1)
	return true
}

// newSession reads a SESSION CREATE.
func newSession(c *conn, cmd *Command) (*session, error) {
	if style := cmd.Value("STYLE"); style != "RAW" {
		return nil, Refusef(ResultI2PError, "STYLE=%.20s is not served here; use STYLE=RAW", style)
	}
	ss := &session{id: cmd.Value("ID"), conn: c, defaults: Packet{Protocol: ProtocolRaw}}
	if ss.id == "" || len(ss.id) > maxID || strings.ContainsAny(ss.id, " \t\r\n") {
		return nil, Refusef(ResultInvalidID, "ID must have 1 to %d characters and no spaces", maxID)
	}
	if err := ss.readFilters(cmd); err != nil {
		return nil, err
	}
	var err error
	ss.wantsStatus, err = cmd.Bool("SEND_STATUS", false)
	if err != nil {
		return nil, err
	}
	ss.wantsDrain, err = cmd.Bool("SEND_DRAIN", false)
	if err != nil {
		return nil, err
	}
	ss.wantsLeaseSets, err = cmd.Bool("SEND_LEASESETS", false)
	if err != nil {
		return nil, err
	}
	ss.wantsPeers, err = cmd.Bool("SEND_PEERS", false)
	if err != nil {
		return nil, err
	}
	_, isPeerRouter := c.s.cfg.Router.(PeerRouter)
	if ss.wantsPeers && !isPeerRouter {
		return nil, Refusef(ResultI2PError, "SEND_PEERS: a stock router does not name senders")
	}
	ss.backend, err = c.newBackend(cmd)
	if err != nil {
		return nil, err
	}
	if ss.backend != nil {
		ss.backend.dedicated = isPeerRouter && ss.listenPort != 0
	}
	return ss, refuseForwarding(cmd)
}

// refuseForwarding refuses a SESSION CREATE that asks for its packets over UDP.
func refuseForwarding(cmd *Command) error {
	port, err := cmd.Number("PORT", 0, 0xffff)
	if err != nil || port == 0 {
		return err
	}
	return Refusef(ResultI2PError, "PORT: a frontend has no UDP; without PORT, packets arrive on this connection")
}

// readFilters reads ports and protocols. A session listens by default to the port and protocol
// that it sends from ("SESSION ADD").
func (ss *session) readFilters(cmd *Command) error {
	if err := cmd.Ports(&ss.defaults); err != nil {
		return err
	}
	protocol, err := cmd.Number("LISTEN_PROTOCOL", int(ss.defaults.Protocol), 0xff)
	if err != nil {
		return err
	}
	port, err := cmd.Number("LISTEN_PORT", int(ss.defaults.FromPort), 0xffff)
	ss.listenProtocol = uint8(protocol)
	ss.listenPort = uint16(port)
	return err
}

// checkDestination checks that value, the DESTINATION of a SESSION CREATE, is the hosted one, and
// returns the DESTINATION of the reply. Libraries expect exactly the keys that they sent, or
// private keys if they sent none.
func checkDestination(value string, hosted i2p.Destination) (string, error) {
	if value == "TRANSIENT" {
		return keylessBase64(hosted), nil
	}
	if h, err := i2p.ParseBase32(value); err == nil {
		return hosted.Base64(), checkHosted(h == hosted.Hash(), hosted)
	}
	raw, err := i2p.Base64.DecodeString(value)
	if err != nil {
		return "", Refusef(ResultInvalidKey, "DESTINATION is not I2P base64; use TRANSIENT")
	}
	d, _, err := i2p.ParseDestination(raw)
	if err != nil {
		return "", Refusef(ResultInvalidKey, "DESTINATION: %v; use TRANSIENT", err)
	}
	return value, checkHosted(d == hosted, hosted)
}

func checkHosted(same bool, hosted i2p.Destination) error {
	if same {
		return nil
	}
	return Refusef(ResultInvalidKey, "DESTINATION is not the one that is hosted here, %s; use TRANSIENT", hosted.Base32())
}

// keylessBase64 returns a string in the format of private keys, for libraries that check it, but
// without real keys: backends do not hold the Destination's keys. The signing key is not all zeros,
// since that would announce an offline signature.
func keylessBase64(d i2p.Destination) string {
	b := d.AppendTo(nil)
	b = append(b, make([]byte, d.CryptoType().PrivateSize())...)
	b = append(b, slices.Repeat([]byte{0xff}, d.SigType().PrivateSize())...)
	return i2p.Base64.EncodeToString(b)
}

// add makes ss live and replies to its client. It calls Router.Destination under the lock, so
// that no session begins after CloseSessions has run.
func (s *Server) add(ss *session, destination string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	hosted, up := s.cfg.Router.Destination()
	if !up {
		return errRouterDown
	}
	replyDestination, err := checkDestination(destination, hosted)
	if err != nil {
		return err
	}
	if s.sessions[ss.id] != nil {
		return Refusef(ResultDuplicatedID, "ID is taken; choose another")
	}
	if err := s.reserveNameLocked(ss); err != nil {
		return err
	}
	s.sessions[ss.id] = ss
	err = ss.conn.w.Append(func(b []byte) []byte {
		// This runs under the writer's lock, so that no packet overtakes the SESSION STATUS, and
		// none that arrives after it misses the session.
		s.refreshLiveLocked()
		b = AppendOption(AppendCommand(b, KindSessionStatus), "RESULT", string(ResultOK))
		b = AppendOption(b, "DESTINATION", replyDestination)
		if ss.wantsDrain && s.cfg.Refuge {
			b = AppendOption(b, "REFUGE", "true")
		}
		b = s.appendBackendReply(b, ss)
		b = append(b, '\n')
		if ss.wantsDrain && s.draining {
			ss.drainSent = true
			b = appendDrain(b, true)
		}
		if published := s.published.Load(); ss.wantsLeaseSets && published != 0 {
			b = appendPublished(b, published)
		}
		return b
	})
	if err != nil {
		delete(s.sessions, ss.id)
		s.refreshLiveLocked()
	}
	return err
}

func (s *Server) remove(ss *session) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.sessions[ss.id] == ss {
		delete(s.sessions, ss.id)
		s.refreshLiveLocked()
	}
}

// refreshLiveLocked publishes the current sessions to Deliver.
func (s *Server) refreshLiveLocked() {
	defer s.cfg.Changed()
	live := new(sessionTable)
	for _, ss := range s.sessions {
		if ss.backend == nil {
			live.unnamed = append(live.unnamed, ss)
		} else {
			live.backends = append(live.backends, ss)
		}
	}
	s.live.Store(live)
}

// CloseSessions closes every session with a reason, so that backends move to another frontend
// immediately. A frontend calls it when its router is lost, once Router.Destination reports false. It
// does not wait.
func (s *Server) CloseSessions(reason string) {
	for _, ss := range s.live.Load().all() {
		if ss.local == nil {
			ss.conn.closeWith(reason)
		}
	}
}

// Deliver hands a packet from the router to every unnamed session that listens to its protocol and
// port, and to one named backend. It returns the number of sessions that got it. It never blocks: a
// session whose backend is slow loses the packet. Peer and ID are ignored.
func (s *Server) Deliver(p Packet) int {
	if len(p.Data) == 0 || len(p.Data) > MaxPayload {
		s.stats.unmatched.Add(1)
		return 0
	}
	live := s.live.Load()
	matched := false
	n := 0
	for _, ss := range live.unnamed {
		if ss.matches(&p) {
			matched = true
			if ss.deliver(p) {
				n++
			}
		}
	}
	if len(live.backends) > 0 {
		return n + s.deliverToBackend(live, p, matched)
	}
	if !matched {
		s.stats.unmatched.Add(1)
	}
	return n
}

// SessionInfo describes a session for a status page.
type SessionInfo struct {
	ID string
	// ListenProtocol and ListenPort are its filter; 0 is all.
	ListenProtocol uint8
	ListenPort     uint16
	// Delivered and Dropped count packets to the backend that were queued, and that were dropped
	// because the queue was full. Sent and Refused count packets from the backend that the Router
	// accepted and refused.
	Delivered, Dropped, Sent, Refused uint64
	// Backend is set if the backend has a name.
	Backend *BackendInfo
}

// Sessions describes the sessions, ordered by ID.
func (s *Server) Sessions() []SessionInfo {
	live := s.live.Load().all()
	slices.SortFunc(live, func(a, b *session) int { return strings.Compare(a.id, b.id) })
	infos := make([]SessionInfo, len(live))
	for i, ss := range live {
		infos[i] = SessionInfo{
			ID:             ss.id,
			ListenProtocol: ss.listenProtocol,
			ListenPort:     ss.listenPort,
			Delivered:      ss.delivered.Load(),
			Dropped:        ss.dropped.Load(),
			Sent:           ss.sent.Load(),
			Refused:        ss.refused.Load(),
			Backend:        ss.backendInfo(live),
		}
	}
	return infos
}

// Stats holds the counters of a Server, excluding those of its sessions.
type Stats struct {
	// Unmatched counts packets from the router for which there was no session.
	Unmatched uint64
	// Orphaned counts packets of streams whose backend is not attached. Unserved counts new
	// streams and datagrams for which no named backend was available.
	Orphaned, Unserved uint64
}

type counters struct{ unmatched, orphaned, unserved atomic.Uint64 }

// Stats returns the counters since the Server's start.
func (s *Server) Stats() Stats {
	return Stats{
		Unmatched: s.stats.unmatched.Load(),
		Orphaned:  s.stats.orphaned.Load(),
		Unserved:  s.stats.unserved.Load(),
	}
}

// SetDraining notifies the sessions with SEND_DRAIN whether the router is being drained. Existing
// streams continue, but new streams should use other routers. Later sessions are notified when they
// start, and a session with a full queue at its next PING.
func (s *Server) SetDraining(draining bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.draining = draining
	for _, ss := range s.sessions {
		s.sendDrainStateLocked(ss)
	}
}

func (s *Server) sendDrainState(ss *session) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.sendDrainStateLocked(ss)
}

// sendDrainStateLocked notifies ss if the drain state has changed since it was last sent.
func (s *Server) sendDrainStateLocked(ss *session) {
	if !ss.wantsDrain || ss.drainSent == s.draining {
		return
	}
	if err := ss.conn.w.Append(func(b []byte) []byte { return appendDrain(b, s.draining) }); err == nil {
		ss.drainSent = s.draining
	}
}

// appendDrain appends SESSION DRAIN.
func appendDrain(b []byte, draining bool) []byte {
	active := "false"
	if draining {
		active = "true"
	}
	return append(AppendOption(AppendCommand(b, KindSessionDrain), "ACTIVE", active), '\n')
}

// SetPublished sends the sessions with SEND_LEASESETS the date of the LeaseSet that the router has
// been given, in seconds since 1970. Later sessions get it when they start. It does not block and
// takes no lock of the Server: a Router may call it with its own locks held.
func (s *Server) SetPublished(published uint32) {
	if s.published.Swap(published) == published {
		return
	}
	for _, ss := range s.live.Load().all() {
		if ss.wantsLeaseSets {
			ss.conn.w.Append(func(b []byte) []byte { return appendPublished(b, published) })
		}
	}
}

func appendPublished(b []byte, published uint32) []byte {
	return append(AppendNumber(AppendCommand(b, KindSessionLeaseSet), "PUBLISHED", int(published)), '\n')
}
