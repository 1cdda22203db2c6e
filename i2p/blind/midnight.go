package blind

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/onelease/onelease/i2p"
)

// A site's netDB key changes at midnight UTC. The next day's entry must be stored before then, but
// visitors derive the key from the entry's date, so that date cannot precede midnight. During the
// handover, the dates of LeaseSets are therefore compressed into the first seconds of the new day:
//
//	LeaseSet        -90 s ........ midnight .. +30 s
//	old day's entry -90 s ........ -1 s
//	new day's entry                midnight .. +30 s   (advancing at a quarter of the speed)
//
// An entry never has an earlier date than its predecessor under the same key, whichever leader
// signs it. Floodfills accept dates up to two minutes ahead.
const (
	handoverLead = 90 * time.Second
	handoverLag  = 30 * time.Second
	compression  = (handoverLead + handoverLag) / handoverLag

	day = 24 * time.Hour
)

// InHandover reports whether a LeaseSet with the given date is part of a handover.
func InHandover(published time.Time) bool {
	offset := published.Sub(published.Round(day))
	return offset >= -handoverLead && offset < handoverLag
}

// entryDates returns the dates of the entries for a LeaseSet with the given date.
func entryDates(published time.Time) []time.Time {
	if !InHandover(published) {
		return []time.Time{published}
	}
	midnight := published.Round(day)
	offset := published.Sub(midnight)
	newDay := midnight.Add((offset + handoverLead) / compression).Truncate(time.Second)
	if offset < 0 {
		return []time.Time{published, newDay}
	}
	return []time.Time{newDay}
}

// NextRenewal returns when a LeaseSet with the given date must be replaced, even if its leases have
// not changed: at the start or the end of the next handover. The second renewal stores the entry
// where the new day's lookups go, and supersedes entries that had to share a date.
func NextRenewal(published time.Time) time.Time {
	midnight := published.Add(-handoverLag).Truncate(day).Add(day)
	if start := midnight.Add(-handoverLead); published.Before(start) {
		return start
	}
	return midnight.Add(handoverLag)
}

// A LookupFunc returns the netDB's entry for a key, unverified, or i2p.ErrNotFound.
type LookupFunc func(ctx context.Context, key i2p.Hash) ([]byte, error)

// Lookup returns the verified entry for a key.
func Lookup(ctx context.Context, key i2p.Hash, lookup LookupFunc) (*Entry, error) {
	raw, err := lookup(ctx, key)
	if err != nil {
		return nil, fmt.Errorf("encrypted LeaseSet: %w", err)
	}
	e, err := Parse(raw)
	if err == nil && e.Key != key {
		return nil, fmt.Errorf("the router returned another site's encrypted LeaseSet: %w", i2p.ErrInvalid)
	}
	return e, err
}

// nearMidnight is how long before and after midnight a visitor also tries the other day's key. It
// allows for wrong clocks, and for sites that publish the new day's entry late.
const nearMidnight = 5 * time.Minute

// Find looks up the site through an untrusted router, and opens its entry as Open does.
func (a Address) Find(ctx context.Context, now time.Time, keys []Key, lookup LookupFunc) (*i2p.LeaseSet2, error) {
	e, err := Lookup(ctx, a.StoreKey(now), lookup)
	midnight := now.Round(day)
	if errors.Is(err, i2p.ErrNotFound) && now.Sub(midnight).Abs() < nearMidnight {
		otherDay := midnight
		if !now.Before(midnight) {
			otherDay = midnight.Add(-time.Second)
		}
		e, err = Lookup(ctx, a.StoreKey(otherDay), lookup)
	}
	if err != nil {
		return nil, err
	}
	return a.Open(e, keys)
}
