package leasesigning

import (
	"context"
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

// MaxDrafts is the number of Drafts that fit into one call of Issue, each with its fallback.
const MaxDrafts = ledger.MaxRecords / 2

// A Draft is a LeaseSet that is due, but has no sequence number or published date yet.
type Draft struct {
	// Frontend names the frontend whose router gets the LeaseSet. It is empty for the published LeaseSet.
	Frontend string
	// Leases, Keys and Flags are those of the LeaseSet. The leases keep their order.
	Leases []i2p.Lease
	Keys   []i2p.EncryptionKey
	Flags  uint16
	// Lifetime caps the remaining lifetime of each lease.
	Lifetime time.Duration
	// FallbackWithin, if not 0, requests a fallback. None is issued if the LeaseSet's date is further than
	// this ahead of the clock, or after Retire.
	FallbackWithin time.Duration
	// CanEncrypt means that the planner publishes a private Destination's LeaseSet only in encrypted form.
	// Other Drafts of such a Destination are refused.
	CanEncrypt bool
}

// A Signed is a LeaseSet that has been committed and signed.
type Signed struct {
	LeaseSet *i2p.LeaseSet2
	// Fallback, which may be nil, has the same tunnels for their full lifetime; see controlpb.Reserve.
	Fallback *i2p.LeaseSet2
	// Install holds the signed bytes of both, and their fencing tokens. It has no private keys.
	Install *controlpb.Install
}

// Issue commits up to MaxDrafts LeaseSets in one command, and then signs exactly what was committed. A
// deposed leader cannot commit, and so signs nothing. The results are in the order of drafts, and so are their
// dates. The caller must have the turn.
func (i *Issuer) Issue(ctx context.Context, drafts []Draft, now time.Time) ([]Signed, error) {
	signed, records, err := i.build(drafts, now)
	if err != nil {
		return nil, err
	}

	result, err := i.Apply(ctx, ledger.Issue(i.hash, records...))
	if err != nil {
		return nil, fmt.Errorf("commit %d LeaseSets: %w", len(drafts), err)
	}

	for _, s := range signed {
		if err := i.sign(s, result.Term); err != nil {
			return nil, err
		}
	}
	return signed, nil
}

// sign completes s.Install, as committed in the given term.
func (i *Issuer) sign(s Signed, term uint64) (err error) {
	s.Install.Term = term
	s.Install.Generation = i.Generation()

	s.Install.LeaseSet, err = s.LeaseSet.Sign(i.cfg.Keys)
	if err != nil || s.Fallback == nil {
		return err
	}

	s.Install.Reserve.LeaseSet, err = s.Fallback.Sign(i.cfg.Keys)
	return err
}

// CheckKeysPrivacy returns an error if the keys belong to a site that is more private than the state says. Nothing
// may be signed then.
func (i *Issuer) CheckKeysPrivacy() error {
	err := privacy.CheckKeys(i.cfg.Keys, privacy.AuthOf(i.cfg.Store.State(), i.hash))
	if err != nil && !i.cfg.Solo {
		return fmt.Errorf("%w. A cluster of separate processes needs: onelease cluster private %.15s", err, i.cfg.Keys.Privacy())
	}
	return err
}

// build creates the LeaseSets, their fallbacks if enough dates are available, and the ledger
// records for all of them.
func (i *Issuer) build(drafts []Draft, now time.Time) ([]Signed, []ledger.Record, error) {
	if err := i.CheckKeysPrivacy(); err != nil {
		return nil, nil, err
	}

	issued := i.Issued()
	o := &batch{cfg: &i.cfg, private: issued.Private()}

	i.mu.Lock()
	o.now = i.clock.at(now)
	o.retired = !i.successorDate.IsZero()
	o.seq, o.published = issued.Next(i.earliestLocked(now))
	i.mu.Unlock()

	signed := make([]Signed, len(drafts))
	for n, d := range drafts {
		if err := o.add(d, &signed[n]); err != nil {
			return nil, nil, err
		}
	}
	return signed, o.records, nil
}

// A batch assigns increasing sequence numbers and dates to LeaseSets.
type batch struct {
	cfg       *Config
	now       time.Time
	retired   bool   // issue no fallbacks, since visitors should not keep a LeaseSet for long
	private   bool   // no LeaseSet may be published as it is
	seq       uint64 // sequence number of the next LeaseSet
	published uint32
	records   []ledger.Record
}

// add creates the LeaseSet of d in s, and a fallback if enough dates are available. The fallback is one
// second newer, and lasts as long as the tunnels.
func (o *batch) add(d Draft, s *Signed) (err error) {
	clockLead := time.Unix(int64(o.published), 0).Sub(o.now)
	hasFallback := d.FallbackWithin != 0 && clockLead <= d.FallbackWithin && !o.retired

	s.Install = &controlpb.Install{Merged: d.Frontend == "", Seq: o.seq}
	s.LeaseSet, err = o.record(d)
	if err != nil || !hasFallback {
		return err
	}

	d.Lifetime = i2p.MaxLeaseSetLife
	s.Install.Reserve = &controlpb.Reserve{Seq: o.seq}
	s.Fallback, err = o.record(d)
	return err
}

// record creates one LeaseSet and appends its ledger record.
func (o *batch) record(d Draft) (*i2p.LeaseSet2, error) {
	leaseSet := o.leaseSet(d)
	if o.private {
		if !d.CanEncrypt {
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
		Frontend:  d.Frontend,
		Digest:    sha256.Sum256(body),
	})

	o.seq++
	o.published++
	return leaseSet, err
}

// leaseSet returns the unsigned LeaseSet for d, with the next date.
func (o *batch) leaseSet(d Draft) *i2p.LeaseSet2 {
	published := time.Unix(int64(o.published), 0)
	leases := capExpiry(d.Leases, o.now.Add(d.Lifetime))

	expires := published
	for _, l := range leases {
		expires = later(expires, l.End)
	}
	expires = expires.Truncate(time.Second)
	if limit := published.Add(i2p.MaxLeaseSetLife); expires.After(limit) {
		expires = limit
	}

	return &i2p.LeaseSet2{
		Destination: o.cfg.Keys.Destination,
		Published:   published,
		Expires:     expires,
		Offline:     o.cfg.Keys.Offline,
		Options:     o.cfg.LeaseSet,
		Keys:        d.Keys,
		Flags:       d.Flags,
		Leases:      leases,
	}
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
