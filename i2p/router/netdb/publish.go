package netdb

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router/i2np"
	"github.com/onelease/onelease/internal/lib/retry"
)

const (
	// A stored LeaseSet is looked up after verifyDelay and up to verifyJitter, as in i2pd. The delay
	// doubles with each unconfirmed store: Java floods a key at most three times in 90 s.
	verifyDelay    = 5 * time.Second
	verifyJitter   = 3 * time.Second
	maxVerifyDelay = 80 * time.Second
)

// Store sends an entry to the closest floodfill, and then to the next closest ones until one
// acknowledges it. It returns the floodfill that acknowledged the entry.
func (c *Client) Store(ctx context.Context, key i2p.Hash, kind i2p.StoreType, data []byte, route func() (Route, error)) (i2p.Hash, error) {
	holder, err := c.store(ctx, i2np.DatabaseStore{Key: key, Type: kind, Data: data}, c.db.selection(key), route)
	if err != nil {
		return i2p.Hash{}, err
	}
	return holder.Hash(), nil
}

func (c *Client) store(ctx context.Context, s i2np.DatabaseStore, floodfills *selection, route func() (Route, error)) (*i2p.RouterInfo, error) {
	x := c.newExchange()
	defer x.close()
	floodfills.store = true
	var ack reply
	acknowledged, failure := false, ErrNoFloodfill
	for i := 0; i < maxQueries && !acknowledged && ctx.Err() == nil; i++ {
		via, err := route()
		if err != nil {
			failure = err
			break
		}
		floodfill := floodfills.next(via)
		if floodfill == nil {
			break
		}
		q, err := x.sendStore(floodfill, s, via)
		if failure = err; err == nil {
			failure = ErrNoAnswer
			ack, acknowledged = x.receive(ctx, q.deadline())
		}
	}
	if !acknowledged {
		ack, acknowledged = x.receive(ctx, x.lateDeadline())
	}
	if acknowledged {
		c.db.counters.storesConfirmed.Add(1)
		return ack.query.to, nil
	}
	if ctx.Err() != nil {
		failure = ctx.Err()
	}
	if !errors.Is(failure, context.Canceled) {
		c.db.counters.storesFailed.Add(1)
	}
	return nil, fmt.Errorf("store in the netDB: %w", failure)
}

// PublishLeaseSet stores a signed LeaseSet2 or encrypted LeaseSet, the bytes after its type. It refuses
// the unencrypted LeaseSet of a private site. It returns nil once a lookup has found it at a floodfill
// in another network than the one that acknowledged it. Until then it stores the LeaseSet at other
// floodfills, with backoff. It fails if none acknowledges a store.
func (c *Client) PublishLeaseSet(ctx context.Context, signed []byte, route func() (Route, error)) error {
	s, err := storeOf(signed)
	if err != nil {
		return fmt.Errorf("publish LeaseSet: %w", err)
	}
	ls, err := checkStored(s)
	if err != nil {
		return fmt.Errorf("publish LeaseSet: %w", err)
	}
	backoff := retry.Backoff{Min: verifyDelay, Max: maxVerifyDelay}
	for {
		floodfills := c.db.selection(s.Key)
		if ls.plain == nil { // only visitors whose clocks show the entry's day ask for its key
			floodfills.target = RoutingKey(s.Key, ls.published)
		}
		holder, err := c.store(ctx, s, floodfills, route)
		if err != nil {
			return err
		}
		retry.Sleep(ctx, backoff.Next()+rand.N(verifyJitter))
		err = c.verify(ctx, s.Key, ls.published, holder, route)
		if err == ErrNoFloodfill || (err == ErrNoAnswer && c.db.config.Private) {
			err = c.verify(ctx, s.Key, ls.published, nil, route) // the holder may be the only floodfill
		}
		switch {
		case err == nil:
			c.db.counters.publicationsConfirmed.Add(1)
			return nil
		case ctx.Err() != nil:
			return fmt.Errorf("publish LeaseSet: stored at one floodfill but not confirmed by another: %w", ctx.Err())
		case err == ErrNotFound:
			c.db.update(holder.Hash(), (*record).noteLostStore)
		}
		c.db.counters.publicationsUnconfirmed.Add(1)
	}
}

// verify looks up a LeaseSet as a visitor would, without the holder (if not nil) and its network.
func (c *Client) verify(ctx context.Context, key i2p.Hash, published time.Time, holder *i2p.RouterInfo, route func() (Route, error)) error {
	l := c.newLookup(key, i2np.LookupLeaseSet, route)
	if holder != nil {
		l.floodfills.use(holder)
		l.exclude(holder.Hash())
		l.attributedOnly = true // the holder knows a reply tunnel, and could confirm itself
	}
	l.accept = func(s i2np.DatabaseStore) error {
		found, err := checkStored(s)
		if err == nil && found.published.Before(published) {
			return errStale
		}
		return err
	}
	if err := l.run(ctx); err != nil {
		return err
	}
	// If the source was penalised for losing an earlier store, it has now proved honest: the
	// floodfills that it flooded to must have lost that store.
	c.db.update(l.source, (*record).noteServed)
	return nil
}
