package balancer

import (
	"context"
	"crypto/ecdh"
	"crypto/sha256"
	"fmt"
	"time"

	"github.com/onelease/onelease/balancer/controlpb"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/raftstate/ledger"
)

// A pendingLeaseSet is due, but has no sequence number and no `published` yet.
type pendingLeaseSet struct {
	// frontend is the one whose router gets the LeaseSet; empty for the published LeaseSet.
	frontend string
	leases   []i2p.Lease
	life     time.Duration
	epoch    uint64
	types    []i2p.CryptoType // key types, all with the same key
	late     bool             // it should have a fallback, since others had one before
	// draft is set on Onelease routers, and has the keys and flags. Its leases keep their order, and it
	// has neither a fallback nor private keys.
	draft *i2p.LeaseSet2
}

func (d pendingLeaseSet) merged() bool { return d.frontend == "" }

// A signedLeaseSet has been committed and signed.
type signedLeaseSet struct {
	pendingLeaseSet
	key      *ecdh.PrivateKey // of the epoch
	leaseSet *i2p.LeaseSet2
	fallback *i2p.LeaseSet2 // with the same tunnels; see controlpb.Reserve; may be nil
	install  *controlpb.Install
}

// issue commits the pending LeaseSets in one command, and then signs exactly what was committed. A
// deposed leader cannot commit, and so signs nothing.
func (b *Balancer) issue(ctx context.Context, pending []pendingLeaseSet, now time.Time) ([]signedLeaseSet, error) {
	made, records, err := b.build(pending, now)
	if err != nil {
		return nil, err
	}
	result, err := b.apply(ctx, ledger.Issue(b.hash, records...))
	if err != nil {
		return nil, fmt.Errorf("commit %d LeaseSets: %w", len(pending), err)
	}
	for i := range made {
		if err := b.sign(&made[i], result.Term); err != nil {
			return nil, err
		}
	}
	return made, nil
}

// maxPerCommit is how many pending LeaseSets fit into one Issue, each with its fallback.
const maxPerCommit = ledger.MaxRecords / 2

// A LeaseSet gets a fallback if `published` is at most fallbackAhead ahead of the clock. If its
// frontend's last LeaseSet had none, the limit is lateAhead, once per lateEach times the number of
// routers, so that the first routers do not take all fallbacks. The limits matter when routers fail
// in sequence: each failure renews all LeaseSets, and doubling the dates used would delay the ones
// that session pings need (MaxAhead).
const (
	fallbackAhead = 5 * time.Second
	lateAhead     = 15 * time.Second
	lateEach      = 4 * perIssue
)

// build creates the LeaseSets, their fallbacks if spare dates allow, and the records of all.
func (b *Balancer) build(pending []pendingLeaseSet, now time.Time) ([]signedLeaseSet, []ledger.Record, error) {
	b.mu.Lock()
	least, retired := b.leastDateLocked(now), !b.successor.IsZero()
	now = b.dateLocked(now)
	flags := b.flagsLocked()
	b.mu.Unlock()
	keys, err := b.epochKeys(pending)
	if err != nil {
		return nil, nil, err
	}
	batch := &batch{b: b, now: now, flags: flags, retired: retired}
	batch.seq, batch.published = b.issued().Next(least)
	made := make([]signedLeaseSet, len(pending))
	for i, d := range pending {
		made[i] = signedLeaseSet{pendingLeaseSet: d, key: keys[d.epoch], install: &controlpb.Install{Merged: d.merged()}}
		if err := batch.add(&made[i]); err != nil {
			return nil, nil, err
		}
	}
	return made, batch.records, nil
}

// A batch gives LeaseSets their sequence numbers and dates, each newer than the one before.
type batch struct {
	b         *Balancer
	now       time.Time
	flags     uint16 // of each LeaseSet
	retired   bool   // nobody is to keep a LeaseSet for long
	seq       uint64 // of the next LeaseSet
	published uint32
	records   []ledger.Record
}

// add creates the LeaseSet of s, and a fallback if spare dates allow. The fallback is one second
// newer, and lasts as long as the tunnels.
func (o *batch) add(s *signedLeaseSet) (err error) {
	most := fallbackAhead
	if s.late {
		most = lateAhead
	}
	ahead := time.Unix(int64(o.published), 0).Sub(o.now)
	s.install.Seq = o.seq
	if s.leaseSet, err = o.record(s.pendingLeaseSet, s.key); err != nil || ahead > most || o.retired || s.draft != nil {
		return err
	}
	s.install.Reserve = &controlpb.Reserve{Seq: o.seq}
	longer := s.pendingLeaseSet
	longer.life = i2p.MaxLeaseSetLife
	s.fallback, err = o.record(longer, s.key)
	return err
}

// record makes one LeaseSet and its record.
func (o *batch) record(d pendingLeaseSet, key *ecdh.PrivateKey) (*i2p.LeaseSet2, error) {
	leaseSet := o.b.leaseSet(d, key, o.now, time.Unix(int64(o.published), 0))
	if leaseSet.Flags = o.flags; d.draft != nil {
		leaseSet.Flags, leaseSet.Keys = d.draft.Flags, d.draft.Keys
	}
	if leaseSet.OfflineExpired() {
		return nil, fmt.Errorf("the offline signature of the keys has expired: %w", i2p.ErrInvalid)
	}
	body, err := leaseSet.AppendBody(nil)
	o.records = append(o.records, ledger.Record{
		Seq: o.seq, Published: o.published, Expires: uint32(leaseSet.Expires.Unix()),
		Frontend: d.frontend, Digest: sha256.Sum256(body),
	})
	o.seq++
	o.published++
	return leaseSet, err
}

// flagsLocked returns the flags for new LeaseSets.
func (b *Balancer) flagsLocked() uint16 {
	if b.cfg.Unpublished && !b.published {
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
			return nil, fmt.Errorf("key of epoch %d: %w", d.epoch, err)
		}
		keys[d.epoch] = key
	}
	return keys, nil
}

// leaseSet returns the unsigned LeaseSet of d, by a clock that reads now.
func (b *Balancer) leaseSet(d pendingLeaseSet, key *ecdh.PrivateKey, now, published time.Time) *i2p.LeaseSet2 {
	leases := clip(d.leases, now.Add(d.life))
	if d.draft == nil {
		shuffle(leases)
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

func later(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}

// sign signs s as committed in the given term.
func (b *Balancer) sign(s *signedLeaseSet, term uint64) error {
	var err error
	if s.install.LeaseSet, err = s.leaseSet.Sign(b.cfg.Keys); err != nil {
		return err
	}
	if s.fallback != nil {
		if s.install.Reserve.LeaseSet, err = s.fallback.Sign(b.cfg.Keys); err != nil {
			return err
		}
	}
	b.mu.Lock()
	s.install.Term, s.install.Generation = term, b.generation
	b.mu.Unlock()
	for _, t := range s.types {
		s.install.Keys = append(s.install.Keys, &controlpb.PrivateKey{Type: uint32(t), Key: s.key.Bytes()})
	}
	return nil
}
