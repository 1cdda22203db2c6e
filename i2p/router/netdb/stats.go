package netdb

import "sync/atomic"

// Stats are the counters of a Database, its forks and their Clients.
type Stats struct {
	// Lookups of LeaseSets and RouterInfos by result. A lookup fails if no floodfill answers or there
	// is no tunnel. Canceled lookups and stores are not counted.
	LookupsFound, LookupsNotFound, LookupsFailed uint64
	// Stores by whether a floodfill acknowledged them.
	StoresConfirmed, StoresFailed uint64
	// Acknowledged LeaseSet stores by whether a lookup then found the LeaseSet at another floodfill.
	PublicationsConfirmed, PublicationsUnconfirmed uint64
	// Queries are messages sent to floodfills, and Timeouts those that were not answered in time.
	Queries, Timeouts uint64
	// InvalidReplies were malformed, forged or out of date.
	InvalidReplies uint64
	// RoutersRejected are RouterInfos that were invalid, out of date or over a limit.
	RoutersRejected uint64
}

type counters struct {
	lookupsFound, lookupsNotFound, lookupsFailed       atomic.Uint64
	storesConfirmed, storesFailed                      atomic.Uint64
	publicationsConfirmed, publicationsUnconfirmed     atomic.Uint64
	queries, timeouts, invalidReplies, routersRejected atomic.Uint64
}

// Stats returns the counts since New.
func (db *Database) Stats() Stats {
	c := db.counters
	return Stats{
		LookupsFound:            c.lookupsFound.Load(),
		LookupsNotFound:         c.lookupsNotFound.Load(),
		LookupsFailed:           c.lookupsFailed.Load(),
		StoresConfirmed:         c.storesConfirmed.Load(),
		StoresFailed:            c.storesFailed.Load(),
		PublicationsConfirmed:   c.publicationsConfirmed.Load(),
		PublicationsUnconfirmed: c.publicationsUnconfirmed.Load(),
		Queries:                 c.queries.Load(),
		Timeouts:                c.timeouts.Load(),
		InvalidReplies:          c.invalidReplies.Load(),
		RoutersRejected:         c.routersRejected.Load(),
	}
}
