package site

import (
	"context"
	"fmt"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/addressbook"
	"github.com/onelease/onelease/internal/quietlog"
)

// Names lists the hosts.txt files and subscriptions that resolve host names.
type Names = addressbook.Names

// openNames opens an address book. on returns the routers and policy for fetching a subscription.
func openNames(names Names, on func() HostingConfig) (*addressbook.Book, error) {
	connect := func(ctx context.Context) (addressbook.Dialer, func(), error) { return openTransient(ctx, on()) }
	book, err := addressbook.Open(names, connect, on().Logger)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrConfig, err)
	}
	return book, nil
}

// openTransient opens a new, unpublished Destination. It has a Hosting to itself, so that it counts
// against no quota and shares no state with the operator's Destinations.
func openTransient(ctx context.Context, cfg HostingConfig) (addressbook.Dialer, func(), error) {
	cfg.Names, cfg.Members, cfg.Logger = Names{}, 1, quietlog.New(cfg.Logger)
	h, err := NewHosting(cfg)
	if err != nil {
		return nil, nil, err
	}
	d := h.visitor
	if d != nil {
		err = d.awaitReady(ctx)
	} else {
		d, err = h.Open(ctx, Opening{Options: i2p.Mapping{"i2cp.dontPublishLeaseSet": "true"}})
	}
	if err != nil {
		h.Close()
		return nil, nil, err
	}
	return d.Host(), func() { h.Close() }, nil
}
