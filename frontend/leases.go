package frontend

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/i2cp"
	"github.com/onelease/onelease/i2p/sam"
	"github.com/onelease/onelease/internal/atomicfile"
	"github.com/onelease/onelease/internal/disk"
	"github.com/onelease/onelease/internal/syncs"
)

const (
	// minReuseLifetime is the remaining lifetime that a held LeaseSet needs to be reused for a
	// router's request.
	minReuseLifetime = 20 * time.Second
	// replyTimeout is how long a router's request waits for a balancer before the router gets the
	// held LeaseSet. i2pd closes the session after 10 s.
	replyTimeout = 8 * time.Second
)

// ErrOlder means that a LeaseSet is older than a LeaseSet that the frontend has already accepted,
// because a deposed leader signed it.
var ErrOlder = errors.New("LeaseSet is older than the current one")

// leaseSets holds the router's tunnels and its newest LeaseSet. It answers each of the router's
// requests in time, with a LeaseSet from a balancer if possible:
//
//	request --> control reports the tunnels --> a balancer signs --> install --> router
//	   \--replyTimeout: no balancer has replied--> reinstall the held LeaseSet
type leaseSets struct {
	log             *slog.Logger
	control         *controlClient // reports new tunnels and installed LeaseSets
	server          *sam.Server    // lets backends attach once the router has a LeaseSet
	installOnRouter func(l *leaseSet, listsRouter bool) error

	saves     disk.Queue             // of the token file
	saveError atomic.Pointer[string] // why the last token was not saved; nil if it was

	mu           syncs.Mutex     // held while waiting for saves
	dest         i2p.Destination // zero until a balancer has named it
	up           bool            // the router has a session
	requested    bool            // the router is waiting for a LeaseSet
	served       bool            // the router has received a LeaseSet in this session
	pool         []i2p.Lease
	knownTunnels map[tunnel]time.Time // expiry of every tunnel that has been in the pool
	held         *leaseSet            // the newest accepted LeaseSet, or nil
	replyTimer   *time.Timer          // fires after replyTimeout; set while requested

	dir     string       // directory in which highest is saved across restarts; may be empty
	saved   tokenFile    // the token file left by an earlier run
	highest fencingToken // the highest token of all accepted LeaseSets
	refusal string       // why the leader's generation is refused, or empty

	fallbackTimer *time.Timer // fires when held is to be replaced by its fallback; may be nil
	onFallback    bool        // held is a fallback
	stopped       bool

	resendTimer   *time.Timer // runs for resendInterval after each resend; may be nil
	resendPending bool        // resend was called while resendTimer was running
}

// A tunnel is a lease without its expiry.
type tunnel struct {
	gateway i2p.Hash
	id      uint32
}

func tunnelOf(l i2p.Lease) tunnel { return tunnel{l.Gateway, l.Tunnel} }

func newLeaseSets(f *Frontend) *leaseSets {
	return &leaseSets{
		log:             f.log,
		control:         f.control,
		server:          f.server,
		installOnRouter: f.installLeaseSet,
		knownTunnels:    make(map[tunnel]time.Time),
	}
}

// setDestination sets the Destination, which cannot change later.
func (s *leaseSets) setDestination(dest i2p.Destination) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.dest.IsZero() && s.dest != dest {
		return fmt.Errorf("%w: this frontend serves %s, and the balancers now serve %s: restart it if that is intended",
			errOtherDestination, s.dest.Base32(), dest.Base32())
	}
	if s.dest.IsZero() {
		s.resumeTokenLocked(dest)
	}
	s.dest = dest
	return nil
}

var errOtherDestination = errors.New("another Destination")

// sessionUp records a new router session, which has no tunnels yet.
func (s *leaseSets) sessionUp() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.resetLocked(true)
}

// sessionDown records that the router's session closed, and reports whether there was one.
func (s *leaseSets) sessionDown() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	wasUp := s.up
	if wasUp {
		s.resetLocked(false)
	}
	return wasUp
}

func (s *leaseSets) resetLocked(up bool) {
	s.clearRequestLocked()
	s.up = up
	s.served = false
	s.pool = nil
	s.control.poolChanged()
}

// clearRequestLocked records that the router's request was answered.
func (s *leaseSets) clearRequestLocked() {
	s.requested = false
	if s.replyTimer != nil {
		s.replyTimer.Stop()
		s.replyTimer = nil
	}
}

// request handles the router's request for a LeaseSet with these tunnels.
func (s *leaseSets) request(leases []i2p.Lease) {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	s.setPoolLocked(leases, now)
	s.requested = true
	if s.held != nil && s.isReusableLocked(now) {
		s.installOnRouterLocked(s.held)
	}
	if s.requested && s.replyTimer == nil {
		s.replyTimer = time.AfterFunc(replyTimeout, s.reinstallHeld)
	}
	s.control.poolChanged()
}

func (s *leaseSets) setPoolLocked(leases []i2p.Lease, now time.Time) {
	s.pool = append(s.pool[:0:0], leases...)
	maps.DeleteFunc(s.knownTunnels, func(_ tunnel, end time.Time) bool { return end.Before(now) })
	for _, l := range leases {
		s.knownTunnels[tunnelOf(l)] = l.End
	}
}

// isReusableLocked reports whether the router can get the held LeaseSet again: it remains valid for long
// enough, and lists no tunnel that the router has lost.
func (s *leaseSets) isReusableLocked(now time.Time) bool {
	_, gone := s.countOwnLeasesLocked(s.held)
	return gone == 0 && s.held.parsed.Expires.After(now.Add(minReuseLifetime))
}

// countOwnLeasesLocked counts the router's own leases in a LeaseSet. The frontend knows nothing of
// other routers' tunnels.
func (s *leaseSets) countOwnLeasesLocked(ls *leaseSet) (alive, gone int) {
	pool := make(map[tunnel]bool, len(s.pool))
	for _, l := range s.pool {
		pool[tunnelOf(l)] = true
	}
	for _, l := range ls.parsed.Leases {
		if pool[tunnelOf(l)] {
			alive++
		} else if _, wasOwn := s.knownTunnels[tunnelOf(l)]; wasOwn {
			gone++
		}
	}
	return alive, gone
}

// reinstallHeld gives the router the held LeaseSet again to keep the session open, even if some of
// its tunnels have expired. If all of them have expired, it does not, since the LeaseSet would only
// mislead visitors.
func (s *leaseSets) reinstallHeld() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.requested {
		return
	}
	s.replyTimer = nil
	if s.held == nil || !s.held.parsed.Expires.After(time.Now()) {
		s.log.Warn("no valid LeaseSet for the router's request; the router may close the session")
		return
	}
	if alive, gone := s.countOwnLeasesLocked(s.held); alive > 0 || gone == 0 {
		s.log.Info("no balancer responds; reinstalling the last LeaseSet")
		s.installOnRouterLocked(s.held)
	}
}

// A leaseSet is a LeaseSet signed by the leading balancer.
type leaseSet struct {
	token    fencingToken
	merged   bool // the published LeaseSet with all routers' leases, not a per-router one
	raw      []byte
	keys     []i2cp.PrivateKey
	parsed   *i2p.LeaseSet2
	reported bool      // the leader has been notified that the router installed it
	fallback *leaseSet // replaces this LeaseSet if no balancer sends a newer one in time; may be nil
}

// parseInstall reads and verifies a LeaseSet from the leader.
func parseInstall(m *controlpb.Install) (*leaseSet, error) {
	l := &leaseSet{
		token:  fencingToken{m.GetGeneration(), m.GetTerm(), m.GetSeq()},
		merged: m.GetMerged(),
		raw:    m.GetLeaseSet(),
	}
	for _, key := range m.GetKeys() {
		l.keys = append(l.keys, i2cp.PrivateKey{Type: i2p.CryptoType(key.GetType()), Key: key.GetKey()})
	}
	if err := l.parse(); err != nil {
		return nil, fmt.Errorf("LeaseSet from the balancer: %w", err)
	}

	if r := m.GetReserve(); r != nil {
		fallback := *l
		fallback.token.Seq = r.GetSeq()
		fallback.raw = r.GetLeaseSet()
		if err := fallback.parse(); err != nil {
			return nil, fmt.Errorf("fallback LeaseSet from the balancer: %w", err)
		}
		l.fallback = &fallback
	}
	return l, nil
}

// parse verifies raw and sets parsed.
func (l *leaseSet) parse() error {
	parsed, n, err := i2p.ParseLeaseSet2(l.raw)
	switch {
	case err != nil:
		return err
	case n != len(l.raw):
		return fmt.Errorf("LeaseSet2 has %d trailing bytes: %w", len(l.raw)-n, i2p.ErrInvalid)
	}
	l.parsed = parsed
	return parsed.Verify()
}

// install accepts a LeaseSet from the leader and gives it to the router, now or at its next
// request. On error the held LeaseSet is unchanged.
func (s *leaseSets) install(l *leaseSet) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if l.parsed.Destination != s.dest {
		return fmt.Errorf("%w: LeaseSet of %s", errOtherDestination, l.parsed.Destination.Base32())
	}
	err := s.acceptLocked(l)
	if err != nil {
		s.logLocked("LeaseSet refused", l, err)
	}
	return err
}

// acceptLocked makes l the held LeaseSet, and gives it to the router if the router has a session.
func (s *leaseSets) acceptLocked(l *leaseSet) error {
	if err := s.raiseTokenLocked(l.token); err != nil {
		return err
	}
	err := i2cp.ErrNoSession
	if s.up {
		err = s.installOnRouterLocked(l)
	}
	if err != nil && !errors.Is(err, i2cp.ErrNoSession) && !errors.Is(err, i2cp.ErrTooEarly) {
		return err
	}
	s.held = l
	s.startFallbackTimerLocked()
	s.logLocked("LeaseSet accepted", l, nil)
	return nil
}

// installOnRouterLocked installs l on the router.
func (s *leaseSets) installOnRouterLocked(l *leaseSet) error {
	alive, _ := s.countOwnLeasesLocked(l)
	if err := s.installOnRouter(l, alive > 0); err != nil {
		return err
	}
	s.clearRequestLocked()
	if !s.served {
		s.served = true
		s.server.HostUp()
	}
	if !l.reported {
		l.reported = true
		s.control.reply(installedReply(l.token.Term, l.token.Seq, nil))
	}
	return nil
}

// logLocked logs the outcome for l at debug level.
func (s *leaseSets) logLocked(message string, l *leaseSet, err error) {
	s.log.Debug(message, "generation", l.token.Generation, "term", l.token.Term, "seq", l.token.Seq,
		"merged", l.merged, "published", l.parsed.Published.Unix(), "err", err)
}

// serving returns the Destination, and whether backends may attach.
func (s *leaseSets) serving() (i2p.Destination, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.dest, s.up && s.served
}

// hasReusable reports whether there is a LeaseSet for a router that has no tunnels yet.
func (s *leaseSets) hasReusable() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.held != nil && s.isReusableLocked(time.Now())
}

// report returns the pool as a control message.
func (s *leaseSets) report() *controlpb.Pool {
	s.mu.Lock()
	defer s.mu.Unlock()
	m := &controlpb.Pool{Up: s.up, Requested: s.requested}
	for _, l := range s.pool {
		m.Leases = append(m.Leases, &controlpb.Lease{
			Gateway:  l.Gateway[:],
			TunnelId: l.Tunnel,
			EndMs:    l.End.UnixMilli(),
		})
	}
	return m
}

// describe fills in the fields of a Status that concern tunnels and LeaseSets.
func (s *leaseSets) describe(status *Status) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if !s.dest.IsZero() {
		status.Destination = s.dest.Base32()
	}

	status.RouterUp = s.up
	status.Serving = s.up && s.served
	status.Pool = append([]i2p.Lease(nil), s.pool...)
	if s.held != nil {
		status.Generation = s.held.token.Generation
		status.Term = s.held.token.Term
		status.Seq = s.held.token.Seq
		status.Expires = s.held.parsed.Expires
		status.OnReserve = s.onFallback
		status.ServesUntil = cmp.Or(s.held.fallback, s.held).parsed.Expires
	}
	status.FenceError = cmp.Or(s.refusal, *cmp.Or(s.saveError.Load(), new("")))
}

// A fencingToken orders all LeaseSets that were ever signed for a Destination. A deposed leader's
// LeaseSets precede its successor's, however late they arrive.
type fencingToken struct {
	Generation uint64 `json:"generation"` // generation of the balancers' state; see controlpb.Install
	Term       uint64 `json:"term"`
	Seq        uint64 `json:"seq"`
}

func (t fencingToken) before(o fencingToken) bool {
	return cmp.Or(cmp.Compare(t.Generation, o.Generation), cmp.Compare(t.Term, o.Term), cmp.Compare(t.Seq, o.Seq)) < 0
}

func (t fencingToken) String() string {
	return fmt.Sprintf("generation %d, term %d, seq %d", t.Generation, t.Term, t.Seq)
}

// tokenFormat is the newest format version of the token file. A file without a version has format
// 1.
const tokenFormat = 1

// A tokenFile stores the highest fencing token across restarts.
type tokenFile struct {
	Format      int    `json:"format"`
	Destination string `json:"destination"` // b32
	fencingToken
}

const tokenFileName = "fence.json"

// readToken reads the token file that an earlier run left in dir. It returns the zero value if
// there is no such file.
func readToken(dir string) (tokenFile, error) {
	var f tokenFile
	path := filepath.Join(dir, tokenFileName)
	b, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return f, nil
	}
	if err == nil {
		err = json.Unmarshal(b, &f)
	}
	if err == nil && f.Format > tokenFormat {
		return f, fmt.Errorf("%s has format %d, and this program reads up to %d: use the version that wrote it, or a later one", path, f.Format, tokenFormat)
	}
	if err != nil {
		return f, fmt.Errorf("%s: %w: this file records the newest LeaseSet; if it is damaged, "+
			"remove it once you are sure that only one cluster of balancers runs", path, err)
	}
	return f, nil
}

// write replaces the file atomically.
func (f tokenFile) write(dir string) error {
	b, err := json.Marshal(f)
	if err != nil {
		return err
	}
	return atomicfile.Replace(filepath.Join(dir, tokenFileName), append(b, '\n'), 0o600)
}

// loadToken reads the highest token of an earlier run. It applies only to the same Destination.
func (s *leaseSets) loadToken(dir string) error {
	if dir == "" {
		return nil
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return fmt.Errorf("create the frontend's directory: %w", err)
	}
	f, err := readToken(dir)
	s.dir = dir
	s.saved = f
	return err
}

// resumeTokenLocked continues from the saved token, if it is for dest.
func (s *leaseSets) resumeTokenLocked(dest i2p.Destination) {
	if s.saved.Destination == dest.Base32() {
		s.highest = s.saved.fencingToken
	}
}

// saveTimeout is how long a LeaseSet waits until its token is saved.
const saveTimeout = time.Second

// raiseTokenLocked records a LeaseSet's token before the LeaseSet is accepted. A disk that is full
// or stalls does not stop the service. The token is then kept only in memory, and the status reports
// an error.
func (s *leaseSets) raiseTokenLocked(token fencingToken) error {
	if token.Generation < s.highest.Generation && s.dir != "" {
		s.refusal = fmt.Sprintf("the leader's LeaseSets are refused, because %s records those of a cluster that was created or restored later: "+
			"if that cluster is gone for good, stop this process, delete the file, and start it again", filepath.Join(s.dir, tokenFileName))
	}
	if token.before(s.highest) {
		return fmt.Errorf("%w: %v, after %v", ErrOlder, token, s.highest)
	}

	s.highest = token
	s.refusal = ""
	if s.dir != "" {
		file := tokenFile{tokenFormat, s.dest.Base32(), token}
		s.saves.Do(saveTimeout, func() { s.save(file) })
	}
	return nil
}

func (s *leaseSets) save(file tokenFile) {
	err := file.write(s.dir)
	if err == nil {
		s.saveError.Store(nil)
		return
	}
	s.saveError.Store(new(fmt.Sprintf("a restart could forget which LeaseSets are older, since the newest fencing token is not saved: %v", err)))
	s.log.Error("cannot save fencing token; after a restart this frontend could accept an older LeaseSet", "err", err)
}

// fallbackMargin is how long before a LeaseSet expires its fallback takes over. i2pd looks for
// other leases, and queries the netDB, 51 s before expiry.
const fallbackMargin = 55 * time.Second

// While no balancer can be reached, the router continues with a fallback LeaseSet. The fallback was
// signed together with the held LeaseSet, has a later date, and lists the same tunnels for their
// full lifetime, up to ten minutes.
//
//	held is renewed by a leader --fallbackMargin before expiry--> fallback --Install--> renewed
//
// Ordinary LeaseSets do not live that long, since visitors keep using a lost router until its
// LeaseSet expires.

// startFallbackTimerLocked schedules the switch to held's fallback, in case no newer LeaseSet
// arrives.
func (s *leaseSets) startFallbackTimerLocked() {
	if s.fallbackTimer != nil {
		s.fallbackTimer.Stop()
		s.fallbackTimer = nil
	}
	s.onFallback = false
	if held := s.held; held.fallback != nil {
		delay := time.Until(held.parsed.Expires.Add(-fallbackMargin))
		s.fallbackTimer = time.AfterFunc(max(0, delay), func() { s.useFallback(held) })
	}
}

// useFallback replaces held with its fallback, unless a newer LeaseSet has arrived.
func (s *leaseSets) useFallback(held *leaseSet) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.held != held || s.stopped {
		return
	}
	if err := s.acceptLocked(held.fallback); err != nil {
		s.log.Warn("cannot install fallback LeaseSet", "err", err)
		return
	}
	s.onFallback = true
	s.log.Warn("no newer LeaseSet from a balancer; using the fallback", "expires", s.held.parsed.Expires)
}

// stop cancels the timers, and waits until the token is saved.
func (s *leaseSets) stop() {
	defer s.saves.Flush(disk.HangTimeout)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.stopped = true
	for _, timer := range []*time.Timer{s.fallbackTimer, s.replyTimer, s.resendTimer} {
		if timer != nil {
			timer.Stop()
		}
	}
}

// resendInterval is the minimum interval between resends. i2pd accepts a LeaseSet every 200 ms
// (2.55 and later).
const resendInterval = 200 * time.Millisecond

// resend gives the router its LeaseSet again, so that the router sends it to a new
// visitor with the first reply.
//
// i2pd bundles its LeaseSet with the first reply of a session that it began, but not of a session
// that the visitor began (ECIESX25519AEADRatchetSession's attachLeaseSetNS is false there). In that
// case it sends no LeaseSet until the next one is installed, up to Policy.OwnRefresh later. Until
// then the visitor knows only the published LeaseSet, and if it retransmits, it picks a new lease,
// usually of another router, which does not know the session. i2pd treats a reinstalled LeaseSet as
// a new one.
func (s *leaseSets) resend() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.resendTimer != nil {
		s.resendPending = true
		return
	}
	s.resendLocked()
	s.resendTimer = time.AfterFunc(resendInterval, s.nextResend)
}

// nextResend handles the calls to resend that were made during the interval.
func (s *leaseSets) nextResend() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.resendTimer = nil
	if !s.resendPending {
		return
	}
	s.resendPending = false
	s.resendLocked()
	s.resendTimer = time.AfterFunc(resendInterval, s.nextResend)
}

// resendLocked reinstalls the held LeaseSet. It does nothing for publishers: each LeaseSet delays
// their publishing by another 20 s.
func (s *leaseSets) resendLocked() {
	if !s.up || !s.served || s.held == nil || s.held.merged || !s.isReusableLocked(time.Now()) {
		return
	}
	if err := s.installOnRouterLocked(s.held); err != nil {
		s.log.Debug("cannot reinstall LeaseSet", "err", err)
	}
}
