package upprocess

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/blind"
	"github.com/onelease/onelease/i2p/router/link"
	"github.com/onelease/onelease/machine/backendprocess"
	"github.com/onelease/onelease/machine/visit"
	"github.com/onelease/onelease/plugins/proxy"
	"github.com/onelease/onelease/plugins/site"
)

// The doctor's visits and the lookups of "onelease lookup" run here, because an embedded router has no port.

// tunnelsTimeout is how long one router may take to build a visitor's tunnels.
const tunnelsTimeout = time.Minute

// openTunnels builds a visitor's tunnels on the first router that can.
func (p *Process) openTunnels(ctx context.Context) (tunnels *visit.Tunnels, err error) {
	err = errors.New("this process has only stock routers, which do not show leases")
	for _, r := range p.routers.current() {
		if r.Own == nil {
			continue
		}
		building, cancel := context.WithTimeout(ctx, tunnelsTimeout)
		tunnels, err = visit.Open(building, r.Own)
		cancel()
		if err == nil {
			break
		}
	}
	return tunnels, err
}

// Visit fetches each site through each of its published leases. clientKeys open private sites.
func (p *Process) Visit(ctx context.Context, clientKeys []blind.Key) ([]visit.Result, error) {
	sites := p.Sites()
	results := make([]visit.Result, len(sites))
	var visiting sync.WaitGroup
	for i, s := range sites {
		visiting.Go(func() {
			r := &results[i]
			*r = s.visitTarget()
			err := p.visitSite(ctx, s, clientKeys, r)
			r.NotFound = errors.Is(err, link.ErrNotFound)
			if err != nil {
				r.Error = err.Error()
			}
		})
	}
	visiting.Wait()
	return results, ctx.Err()
}

// visitSite uses separate tunnels for each site, so that their gateways cannot link the sites.
func (p *Process) visitSite(ctx context.Context, s *Site, clientKeys []blind.Key, r *visit.Result) error {
	tunnels, err := p.openTunnels(ctx)
	if err != nil {
		return err
	}
	defer tunnels.Close()
	leaseSet, err := tunnels.Find(ctx, s.Address(), clientKeys)
	switch isLockedOut := errors.Is(err, blind.ErrNotAuthorized); {
	case isLockedOut && len(clientKeys) > 0:
		return errors.New("the site is published, but does not admit the key in --client-key: onelease client list shows its clients")
	case isLockedOut:
		return errors.New("the site is published, and private: give --client-key with the key of one of its clients")
	case err != nil:
		return err
	}

	frontends := s.state().Leader.GetFrontends()
	r.Answers, err = tunnels.Fetch(ctx, leaseSet, s.Address(), cmp.Or(r.Port, 80))
	for i, a := range r.Answers {
		for _, f := range frontends {
			if slices.ContainsFunc(f.GetLeases(), func(l *controlpb.Lease) bool { return l.GetTunnelId() == a.Lease.Tunnel }) {
				r.Answers[i].Router = f.GetName()
			}
		}
	}
	return err
}

// visitTarget describes what to visit: the site's first web service, or else a proxy, or else any port.
func (s *Site) visitTarget() visit.Result {
	target := visit.Result{Site: s.Name(), Address: s.Address()}
	for _, d := range s.set.Describe() {
		settings, _ := d.Open() // the check "service" reports an error
		switch service := settings.(type) {
		case *site.Service:
			target.Port = service.Port
			target.NeedsPort = service.Port != 0
			target.WantsPage = true
		case *proxy.Service:
			target.Port = service.Port
			target.NeedsPort = service.Port != 0 && !service.DefaultPort
			target.WantsPage = strings.HasPrefix(service.Target, "http") || strings.HasPrefix(service.Target, "unix:")
		}
		if target.WantsPage {
			break
		}
	}
	return target
}

func (p *Process) serveVisit(w http.ResponseWriter, r *http.Request) {
	results, err := p.Visit(r.Context(), clientKeysOf(r))
	backendprocess.Answer(w, results, err)
}

// AskVisit calls Process.Visit in the process at a control socket.
func AskVisit(ctx context.Context, control string, clientKeys []blind.Key) (results []visit.Result, err error) {
	err = backendprocess.Command(ctx, control, http.MethodPost, "/visit?"+keysQuery(clientKeys), &results)
	return results, err
}

// A foundLeaseSet is the reply to a lookup. Its Destination is empty if the netDB has none.
type foundLeaseSet struct {
	Destination string
	Expires     time.Time
	Options     i2p.Mapping
	Leases      []i2p.Lease
}

func (p *Process) serveLookup(w http.ResponseWriter, r *http.Request) {
	tunnels, err := p.openTunnels(r.Context())
	if err != nil {
		backendprocess.Answer(w, nil, err)
		return
	}
	defer tunnels.Close()

	switch ls, err := tunnels.Find(r.Context(), r.PathValue("address"), clientKeysOf(r)); {
	case errors.Is(err, link.ErrNotFound):
		backendprocess.Answer(w, foundLeaseSet{}, nil)
	case err != nil:
		backendprocess.Answer(w, nil, err)
	default:
		backendprocess.Answer(w, foundLeaseSet{ls.Destination.Base64(), ls.Expires, ls.Options, ls.Leases}, nil)
	}
}

// AskLookup is visit.Tunnels.Find on a router of the process at a control socket. The result has no keys.
func AskLookup(ctx context.Context, control, address string, clientKeys []blind.Key) (*i2p.LeaseSet2, error) {
	var found foundLeaseSet
	if err := backendprocess.Command(ctx, control, http.MethodPost, "/lookup/"+url.PathEscape(address)+"?"+keysQuery(clientKeys), &found); err != nil {
		return nil, err
	}
	if found.Destination == "" {
		return nil, link.ErrNotFound
	}
	dest, err := i2p.ParseDestinationBase64(found.Destination)
	return &i2p.LeaseSet2{Destination: dest, Expires: found.Expires, Options: found.Options, Leases: found.Leases}, err
}

func keysQuery(keys []blind.Key) string {
	query := url.Values{}
	for _, key := range keys {
		query.Add("key", key.Base64())
	}
	return query.Encode()
}

func clientKeysOf(r *http.Request) (keys []blind.Key) {
	for _, text := range r.URL.Query()["key"] {
		if key, err := blind.ParseKey(text); err == nil { // keysQuery has formatted it
			keys = append(keys, key)
		}
	}
	return keys
}
