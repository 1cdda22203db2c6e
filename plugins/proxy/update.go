package proxy

import (
	"reflect"
	"sync"

	"github.com/onelease/onelease/backend"
)

// running maps each running proxy to the Service that started it. A Service cannot hold that itself,
// because it is plain settings that callers copy, and may be served several times at once.
var running sync.Map

// PrepareUpdate implements backend.Updater. The access lists and all limits change in place. Only the
// visitors that the lists no longer admit lose their streams. The fields of s keep their values.
//
// PrepareUpdate returns nil if another setting differs, if next is invalid, or if s is not running.
func (s *Service) PrepareUpdate(next backend.Service) (apply func()) {
	settings, ok := next.(*Service)
	if !ok {
		return nil
	}
	to, err := settings.prepare()
	if err != nil {
		return nil
	}
	var proxies []*proxy
	for key, service := range running.Range {
		if service != s {
			continue
		}
		p := key.(*proxy)
		if !p.differsOnlyInLimits(to) {
			return nil
		}
		proxies = append(proxies, p)
	}
	if len(proxies) == 0 {
		return nil
	}
	return func() {
		for _, p := range proxies {
			p.updated.Store(&to.Service)
			p.limiter.setLimit(to.MaxPerRemote)
			p.queue.setLimit(to.MaxRequests)
			p.gate.setRules(to.gate.rules)
		}
	}
}

// limits returns the settings whose limits apply now.
func (p *proxy) limits() *Service {
	if s := p.updated.Load(); s != nil {
		return s
	}
	return &p.Service
}

func (p *proxy) differsOnlyInLimits(other *proxy) bool {
	if !reflect.DeepEqual(p.withoutLimits(), other.withoutLimits()) {
		return false
	}
	return p.tls == nil || p.tls.RootCAs.Equal(other.tls.RootCAs)
}

// withoutLimits returns the settings that cannot change in place.
func (p *proxy) withoutLimits() Service {
	s := p.Service
	s.Allow = nil
	s.Block = nil
	s.MaxPerRemote = 0
	s.MaxBody = 0
	s.MaxRequests = 0
	s.MaxUploads = 0
	s.ResponseTimeout = 0
	s.StreamsPerMinute = 0
	s.StreamsPerHour = 0
	s.StreamsPerDay = 0
	s.TotalStreamsPerMinute = 0
	s.TotalStreamsPerHour = 0
	s.TotalStreamsPerDay = 0
	s.MaxPosts = 0
	s.MaxTotalPosts = 0
	s.PostWindow = 0
	s.PostBan = 0
	s.TotalPostBan = 0
	return s
}

var _ backend.Updater = (*Service)(nil)
