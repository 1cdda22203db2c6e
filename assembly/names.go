package assembly

import (
	"context"
	"fmt"
	"log/slog"
	"path/filepath"

	"github.com/onelease/onelease/balancer"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/addressbook"
	"github.com/onelease/onelease/internal/quietlog"
)

// Names lists the hosts.txt files and subscriptions that resolve host names.
type Names = addressbook.Names

// openNames opens an address book. The hostingConfig function returns the routers and policy for
// fetching a subscription.
func openNames(names Names, edges addressbook.Edges, log *slog.Logger, hostingConfig func() HostingConfig) (*addressbook.Book, error) {
	connect := func(ctx context.Context) (addressbook.Dialer, func(), error) {
		return openTransient(ctx, hostingConfig())
	}
	book, err := addressbook.Open(names, edges, connect, log)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrConfig, err)
	}
	return book, nil
}

// subscribedFile is the default Names.HostsCache in Spec.Dir.
const subscribedFile = "subscribed-hosts.txt"

// edgeDirs returns the data directories of the routers' edges, as far as this process has them.
func edgeDirs(routers []Router) (dirs []string) {
	for _, r := range routers {
		if r.Own != nil && r.Own.Config.Edge != "" {
			dirs = append(dirs, r.Own.Config.Edge)
		}
	}
	return dirs
}

// edgeDirs implements addressbook.Edges. A reload may change the routers.
func (s *Site) edgeDirs() []string {
	dirs := edgeDirs(s.Routers())
	if s.spec.SharedRouters != nil {
		dirs = append(dirs, edgeDirs(s.spec.SharedRouters())...)
	}
	return dirs
}

// resolver returns a host.Config.Resolve for the Site's Host.
func (s *Site) resolver(book *addressbook.Book) func(context.Context, string) (i2p.Destination, bool) {
	return func(ctx context.Context, name string) (i2p.Destination, bool) {
		return book.Lookup(ctx, name, s.Host().Lookup)
	}
}

// openNames gives the backends the address book of Spec.Names and of the edges. Without Names, a
// resolver that the caller has set stays.
func (s *Site) openNames() (err error) {
	names := s.spec.Names
	if names.Empty() && s.spec.Backend.Resolve != nil {
		return nil
	}
	if len(names.Subscriptions) > 0 && len(s.spec.Routers) == 0 && s.spec.SharedRouters == nil {
		return fmt.Errorf("%w: subscriptions need routers of this process, for a transient Destination: use hosts files", ErrConfig)
	}
	if len(names.Subscriptions) > 0 && names.HostsCache == "" && s.spec.Dir != "" {
		names.HostsCache = filepath.Join(s.spec.Dir, subscribedFile)
	}
	var edges addressbook.Edges
	if s.spec.OwnRouters() {
		edges = s.edgeDirs
	}
	s.names, err = openNames(names, edges, s.log, s.transientConfig)
	if s.names != nil {
		s.spec.Backend.Resolve = s.resolver(s.names)
	}
	return err
}

// transientConfig returns the configuration for a transient Destination on the Site's current
// routers.
func (s *Site) transientConfig() HostingConfig {
	cfg := HostingConfig{
		Policy:              balancer.Policy{Hops: s.spec.Balancer.Policy.Hops},
		AllowShorterTunnels: s.spec.AllowShorterTunnels,
		Logger:              s.log,
	}
	var routers []Router
	if s.spec.SharedRouters != nil {
		routers = s.spec.SharedRouters()
	}
	for _, r := range s.Routers() {
		routers = append(routers, s.path.shareRouter(r))
	}
	for _, r := range routers {
		if r.Member || r.Own != nil {
			r.Publisher = true // a Hosting needs one, although nothing is published
			cfg.Routers = append(cfg.Routers, r)
		}
	}
	return cfg
}

// openTransient opens a new, unpublished Destination. It has a Hosting to itself, so that it counts
// against no quota and shares no state with the operator's Destinations.
func openTransient(ctx context.Context, cfg HostingConfig) (addressbook.Dialer, func(), error) {
	cfg.Names = Names{}
	cfg.Members = 1
	cfg.Logger = quietlog.New(cfg.Logger)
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
