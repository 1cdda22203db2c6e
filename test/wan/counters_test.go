//go:build linux

package wan

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
)

// Names of counters. Onelease's counters are metrics, summed over their labels.
const (
	suspicions  = "onelease_backend_router_suspicions_total"
	losses      = "onelease_backend_router_losses_total"
	idleNotices = "onelease_backend_idle_notices_total"
	retransmits = "onelease_streams_retransmits_total"
	packetsOut  = "onelease_streams_packets_out_total"
	pathTrials  = "onelease_backend_path_trials_total"
	pathsWon    = "onelease_backend_path_trials_won_total"
	builds      = "onelease_router_builds_total"
	lookups     = "onelease_router_lookups_total"
	refusals    = "onelease_streams_refused_total"
	sheds       = "onelease_streams_shed_total"
	drops       = "onelease_router_dropped_total"
	leaseSets   = "LeaseSets"
	seconds     = "seconds"
)

// counters returns the counters of a site and its routers, by name and also by name with labels.
func (w *testNetwork) counters(s *site) map[string]float64 {
	all := w.metrics(s)
	all[leaseSets] = float64(w.leaseSetsSeen(s))
	return all
}

// metrics returns those counters that are metrics. A server tunnel has none.
func (w *testNetwork) metrics(s *site) map[string]float64 {
	all := map[string]float64{}
	if s.control {
		return all
	}
	nodes := []*node{s.server}
	switch {
	case s.cluster, s.alone:
		nodes = s.routers
	case !s.stock:
		nodes = append(nodes, s.routers...)
	}
	for _, n := range nodes {
		text, err := w.scrape(n)
		if err != nil {
			w.tb.Errorf("metrics of %s: %v", n, err)
		}
		for name, value := range parseMetrics(text) {
			all[name] += value
		}
	}
	return all
}

// parseMetrics returns the metrics of one process, by name and also by name with labels.
func parseMetrics(text string) map[string]float64 {
	all := map[string]float64{}
	for line := range strings.Lines(text) {
		space := strings.LastIndexByte(line, ' ')
		value, err := strconv.ParseFloat(strings.TrimSpace(line[space+1:]), 64)
		if err != nil || !strings.HasPrefix(line, "onelease_") {
			continue
		}
		all[line[:space]] += value
		if name, _, labeled := strings.Cut(line, "{"); labeled {
			all[name] += value
		}
	}
	return all
}

// awaitLeases waits until a site has a lease on one of its routers.
func (w *testNetwork) awaitLeases(s *site, router *node) error {
	ctx, cancel := context.WithTimeout(w.tb.Context(), startTimeout)
	defer cancel()
	frontend := strings.TrimPrefix(router.String(), s.name+"-")
	if s.cluster {
		frontend += "." + machineRouter
	}
	metric := fmt.Sprintf("onelease_balancer_frontend_leases{frontend=%q} ", frontend)
	return router.Await(ctx, "build a tunnel", func() error {
		text, err := w.scrape(s.server)
		if _, value, _ := strings.Cut(text, metric); err == nil && (value == "" || value[0] == '0') {
			err = errors.New("the site has no lease on it")
		}
		return err
	})
}

// localClient returns a client for the servers on the node's host.
func (n *node) localClient() *http.Client {
	return &http.Client{Transport: &http.Transport{
		DisableKeepAlives: true,
		DialContext:       func(ctx context.Context, _, addr string) (net.Conn, error) { return n.host.Dial(ctx, addr) },
	}}
}

// scrape returns a node's metrics, and keeps a copy next to its log.
func (w *testNetwork) scrape(n *node) (string, error) {
	ctx, cancel := context.WithTimeout(w.tb.Context(), pageTimeout)
	defer cancel()
	client := n.localClient()
	var text strings.Builder
	err := n.Await(ctx, "serve its metrics", func() error {
		text.Reset()
		return get(ctx, client, "http://"+adminAddr+"/metrics", &text)
	})
	if err != nil {
		return "", err
	}
	return text.String(), os.WriteFile(filepath.Join(w.dir, n.String(), "metrics"), []byte(text.String()), 0o600)
}

// leaseSetsSeen returns the highest number of versions of a site's LeaseSet that any floodfill has
// stored. This is the only count taken from a log, because i2pd has no metrics.
func (w *testNetwork) leaseSetsSeen(s *site) (highest int) {
	for _, r := range w.floodfills {
		lines, err := r.Mentions("LeaseSet2 updated: " + strings.TrimSuffix(s.b32, ".b32.i2p"))
		if err != nil {
			w.tb.Error(err)
		}
		highest = max(highest, len(lines))
	}
	return highest
}
