package balancer

import (
	"context"
	"crypto/ecdh"
	"crypto/sha256"
	"fmt"
	"slices"
	"time"

	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/cluster/privacy"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/blind"
	"github.com/onelease/onelease/raftstate/ledger"
)

// MaxAhead is how far the published date of a non-urgent LeaseSet may be ahead of the clock.
// Floodfills refuse dates that are two minutes ahead.
const MaxAhead = ledger.MaxAhead

// A pendingLeaseSet is a LeaseSet that is due, but has no sequence number or published date yet.
type pendingLeaseSet struct {
	// frontend names the frontend whose router gets the LeaseSet. It is empty for the published
	// LeaseSet.
	frontend      string
	leases        []i2p.Lease
	lifetime      time.Duration
	epoch         uint64
	types         []i2p.CryptoType // key types, all with the same key
	needsFallback bool             // whether it is this router's turn for a fallback
	// draft is set on Onelease routers, and holds the keys and flags. Its leases keep their order,
	// and the LeaseSet has neither a fallback nor private keys.
	draft *i2p.LeaseSet2
}

func (d pendingLeaseSet) merged() bool { return d.frontend == "" }

// A signedLeaseSet has been committed and signed.
type signedLeaseSet struct {
	pendingLeaseSet
	key      *ecdh.PrivateKey // the epoch's key
	leaseSet *i2p.LeaseSet2
	fallback *i2p.LeaseSet2 // with the same tunnels; see controlpb.Reserve; may be nil
	install  *controlpb.Install
}

// issue commits the pending LeaseSets in one command, and then signs exactly what was committed. A
// deposed leader cannot commit, and so signs nothing.
func (b *Balancer) issue(ctx context.Context, pending []pendingLeaseSet, now time.Time) ([]signedLeaseSet, error) {
	signed, records, err := b.build(pending, now)
	if err != nil {
		return nil, err
	}
	result, err := b.apply(ctx, ledger.Issue(b.hash, records...))
	if err != nil {
		return nil, fmt.Errorf("commit %d LeaseSets: %w", len(pending), err)
	}
	for i := range signed {
		if err := b.sign(&signed[i], result.Term); err != nil {
			return nil, err
		}
	}
	return signed, nil
}

// maxPerCommit is the number of pending LeaseSets that fit into one Issue, each with its fallback.
const maxPerCommit = ledger.MaxRecords / 2

// A LeaseSet is issued with a fallback if its published date is at most maxFallbackAhead ahead of
// the clock. If the frontend's previous LeaseSet had no fallback, the limit is maxOverdueAhead
// instead, so that the first routers in a batch do not take all the fallbacks. For each router,
// that exception applies at most once per overdueInterval times the number of routers. The limits
// matter when routers fail in sequence: each failure renews all LeaseSets, and fallbacks use twice
// as many dates, which would delay the LeaseSets that session pings need (see MaxAhead).
const (
	maxFallbackAhead = 5 * time.Second
	maxOverdueAhead  = 15 * time.Second
	overdueInterval  = 4 * perIssue
)

// build creates the LeaseSets, their fallbacks if enough dates are available, and the ledger
// records for all of them.
func (b *Balancer) build(pending []pendingLeaseSet, now time.Time) ([]signedLeaseSet, []ledger.Record, error) {
	if err := b.checkKeysPrivacy(); err != nil {
		return nil, nil, err
	}

	b.mu.Lock()
	earliest := b.earliestDateLocked(now)
	retired := !b.successorDate.IsZero()
	now = b.dateLocked(now)
	flags := b.flagsLocked()
	b.mu.Unlock()

	keys, err := b.epochKeys(pending)
	if err != nil {
		return nil, nil, err
	}

	batch := &batch{
		b:       b,
		now:     now,
		flags:   flags,
		retired: retired,
		private: b.issued().Private(),
	}

	batch.seq, batch.published = b.issued().Next(earliest)
	signed := make([]signedLeaseSet, len(pending))
	for i, d := range pending {
		signed[i] = signedLeaseSet{
			pendingLeaseSet: d,
			key:             keys[d.epoch],
			install:         &controlpb.Install{Merged: d.merged()},
		}
		if err := batch.add(&signed[i]); err != nil {
			return nil, nil, err
		}
	}
	return signed, batch.records, nil
}

// A batch assigns increasing sequence numbers and dates to LeaseSets.
type batch struct {
	b         *Balancer
	now       time.Time
	flags     uint16 // set in each LeaseSet
	retired   bool   // issue no fallbacks, since visitors should not keep a LeaseSet for long
	private   bool   // no LeaseSet may be published as it is
	seq       uint64 // sequence number of the next LeaseSet
	published uint32
	records   []ledger.Record
}

// add creates the LeaseSet of s, and a fallback if enough dates are available. The fallback is one
// second newer, and lasts as long as the tunnels.
func (o *batch) add(s *signedLeaseSet) (err error) {
	maxAhead := maxFallbackAhead
	if s.needsFallback {
		maxAhead = maxOverdueAhead
	}
	clockLead := time.Unix(int64(o.published), 0).Sub(o.now)
	s.install.Seq = o.seq
	s.leaseSet, err = o.record(s.pendingLeaseSet, s.key)
	if err != nil || clockLead > maxAhead || o.retired || s.draft != nil {
		return err
	}
	s.install.Reserve = &controlpb.Reserve{Seq: o.seq}
	longLived := s.pendingLeaseSet
	longLived.lifetime = i2p.MaxLeaseSetLife
	s.fallback, err = o.record(longLived, s.key)
	return err
}

// record creates one LeaseSet and appends its ledger record.
func (o *batch) record(d pendingLeaseSet, key *ecdh.PrivateKey) (*i2p.LeaseSet2, error) {
	leaseSet := o.b.leaseSet(d, key, o.now, time.Unix(int64(o.published), 0))
	leaseSet.Flags = o.flags
	if d.draft != nil {
		leaseSet.Flags = d.draft.Flags
		leaseSet.Keys = d.draft.Keys
	}

	if o.private {
		if d.draft == nil {
			return nil, privacy.ErrStockRouters
		}
		leaseSet.Flags = blind.InnerFlags
	}

	if leaseSet.OfflineExpired() {
		return nil, fmt.Errorf("the offline signature of the keys has expired: %w", i2p.ErrInvalid)
	}

	body, err := leaseSet.AppendBody(nil)
	o.records = append(o.records, ledger.Record{
		Seq:       o.seq,
		Published: o.published,
		Expires:   uint32(leaseSet.Expires.Unix()),
		Frontend:  d.frontend,
		Digest:    sha256.Sum256(body),
	})

	o.seq++
	o.published++
	return leaseSet, err
}

// flagsLocked returns the flags for new LeaseSets.
func (b *Balancer) flagsLocked() uint16 {
	if b.cfg.Unpublished && !b.hadPublisher {
		return i2p.FlagUnpublished
	}
	return 0
}

// epochKeys returns the keys for the pending LeaseSets' epochs.
func (b *Balancer) epochKeys(pending []pendingLeaseSet) (map[uint64]*ecdh.PrivateKey, error) {
	keys := map[uint64]*ecdh.PrivateKey{}
	for _, d := range pending {
		if keys[d.epoch] != nil || d.draft != nil {
			continue
		}
		key, err := b.cfg.Keys.EpochKey(d.epoch)
		if err != nil {
			return nil, fmt.Errorf("derive key for epoch %d: %w", d.epoch, err)
		}
		keys[d.epoch] = key
	}
	return keys, nil
}

// leaseSet returns the unsigned LeaseSet for d. Lease lifetimes are measured from now.
func (b *Balancer) leaseSet(d pendingLeaseSet, key *ecdh.PrivateKey, now, published time.Time) *i2p.LeaseSet2 {
	leases := capExpiry(d.leases, now.Add(d.lifetime))
	if d.draft == nil {
		sortByTunnel(leases)
	}
	expires := published
	for _, l := range leases {
		expires = later(expires, l.End)
	}
	expires = expires.Truncate(time.Second)
	if limit := published.Add(i2p.MaxLeaseSetLife); expires.After(limit) {
		expires = limit
	}
	return &i2p.LeaseSet2{
		Destination: b.cfg.Keys.Destination,
		Published:   published,
		Expires:     expires,
		Offline:     b.cfg.Keys.Offline,
		Options:     b.cfg.LeaseSet,
		Keys:        keysOf(d.types, key),
		Leases:      leases,
	}
}

// keysOf returns the public key once for each type.
func keysOf(types []i2p.CryptoType, key *ecdh.PrivateKey) (keys []i2p.EncryptionKey) {
	for _, t := range types {
		keys = append(keys, i2p.EncryptionKey{Type: t, Key: key.PublicKey().Bytes()})
	}
	return keys
}

// capExpiry caps each lease's expiry at the given time, so that visitors soon repeat their lookup.
func capExpiry(leases []i2p.Lease, end time.Time) []i2p.Lease {
	clipped := slices.Clone(leases)
	for i := range clipped {
		if clipped[i].End.After(end) {
			clipped[i].End = end
		}
	}
	return clipped
}

func earlier(a, b time.Time) time.Time {
	if b.Before(a) {
		return b
	}
	return a
}

func later(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}

// sign signs s as committed in the given term.
func (b *Balancer) sign(s *signedLeaseSet, term uint64) error {
	var err error
	s.install.LeaseSet, err = s.leaseSet.Sign(b.cfg.Keys)
	if err != nil {
		return err
	}
	if s.fallback != nil {
		s.install.Reserve.LeaseSet, err = s.fallback.Sign(b.cfg.Keys)
		if err != nil {
			return err
		}
	}

	b.mu.Lock()
	s.install.Term = term
	s.install.Generation = b.generation
	b.mu.Unlock()

	for _, t := range s.types {
		s.install.Keys = append(s.install.Keys, &controlpb.PrivateKey{Type: uint32(t), Key: s.key.Bytes()})
	}
	return nil
}
