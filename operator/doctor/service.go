package doctor

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/plugins/proxy"
	"github.com/onelease/onelease/plugins/site"
)

// A Service is a service of the setup.
type Service struct {
	Name string
	// Settings is a *site.Service or a *proxy.Service, or nil for a plugin.
	Settings backend.Settings
	// Err is the reason why the settings could not be read, or nil.
	Err error
}

// services checks what the services reveal to visitors.
func (r *run) services() {
	for _, s := range r.cfg.Services {
		start := func(check string, do func(context.Context) []Result) { r.start(check, s.Name, do) }
		if s.Err != nil {
			start(checkService, func(context.Context) []Result { return faultResult("service-invalid", s.Name, s.Err.Error()) })
			continue
		}
		switch settings := s.Settings.(type) {
		case nil:
			start(checkService, func(context.Context) []Result {
				return unknown(checkService, s.Name, "the responses of a plugin, a SAM program or a linked program are not examined")
			})
		case *site.Service:
			start(checkService, func(ctx context.Context) []Result { return examineRoot(ctx, s.Name, settings) })
		case *proxy.Service:
			start(checkService, func(ctx context.Context) []Result { return r.examineResponses(ctx, s.Name, *settings) })
			start(checkTarget, func(ctx context.Context) []Result { return r.examineTarget(ctx, s.Name, *settings) })
		}
	}
}

// examineRoot looks for secrets among a site's files.
func examineRoot(ctx context.Context, name string, s *site.Service) []Result {
	secrets, err := s.Secrets(ctx)
	if err != nil && len(secrets) == 0 {
		return unknown(checkService, name, err.Error())
	}
	var results []Result
	for _, secret := range secrets {
		fault := "root-secret"
		if secret.Served {
			fault = "root-repository"
		}
		results = append(results, faultResult(fault, name, fmt.Sprintf("%s in %s: %s", secret.Name, s.Root, secret.Kind))...)
	}
	if results == nil {
		return passed(checkService, name, "no secrets in "+s.Root)
	}
	return results
}

// examineTarget checks where a proxy's target runs and who else can reach it. It reads the kernel's
// table of sockets, and connects to no address but the target's.
func (r *run) examineTarget(ctx context.Context, name string, s proxy.Service) []Result {
	u, err := url.Parse(s.Target)
	if err != nil || u.Host == "" || strings.HasPrefix(u.Scheme, "unix") {
		return passed(checkTarget, name, "the target is a Unix socket")
	}
	ip, err := netip.ParseAddr(u.Hostname())
	localAddrs, _ := r.cfg.Addresses()
	switch {
	case u.Hostname() == "localhost", ip.IsLoopback(), ip.IsUnspecified():
	case err != nil:
		return faultResult("target-remote", name, u.Hostname()+" is a DNS name")
	case !slices.Contains(localAddrs, ip.String()):
		return faultResult("target-remote", name, ip.String()+" is another machine")
	}
	network, service := "tcp", u.Port()
	if u.Scheme == "udp" {
		network = "udp"
	}
	if service == "" {
		service = map[string]string{"http": "80", "https": "443"}[u.Scheme]
	}
	port, _ := strconv.ParseUint(service, 10, 16)
	listening, err := r.cfg.Listening(network, uint16(port))
	switch {
	case err != nil:
		return unknown(checkTarget, name, "cannot list this machine's sockets: "+err.Error())
	case len(listening) == 0:
		return unknown(checkTarget, name, "nothing listens on port "+service)
	}
	i := slices.IndexFunc(listening, func(a netip.Addr) bool { return !a.IsLoopback() })
	if i < 0 {
		return passed(checkTarget, name, "the target listens only on loopback")
	}
	found := "the target listens on " + net.JoinHostPort(listening[i].String(), service)
	if u.Scheme == "tcp" {
		if key := r.offeredKey(ctx, s); key != "" {
			return faultResult("target-key", name, found+", and shows visitors its "+key)
		}
	}
	return faultResult("target-exposed", name, found)
}
