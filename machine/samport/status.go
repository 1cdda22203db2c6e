package samport

import (
	"cmp"
	"errors"
	"fmt"
	"strings"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/assembly"
	"github.com/onelease/onelease/monitor/admin"
	"github.com/onelease/onelease/plugins/sambridge"
)

var errStarting = errors.New("the SAM port is not open yet")

// PortHealth returns nil for each port on which the program listens, and otherwise the reason why its
// visitors should go to another machine. Port 0 stands for all ports. The result is never empty.
func (s *Service) PortHealth() map[uint16]error {
	if r := s.running.Load(); r != nil {
		return r.bridge.SiteStatus().Ports
	}
	return map[uint16]error{0: *cmp.Or(s.openErr.Load(), &errStarting)}
}

// Watch adds the service's checks, other than its health, and its metrics to a snapshot.
func (s *Service) Watch(snap *admin.Snapshot) {
	r := s.running.Load()
	if r == nil {
		return
	}
	status := r.bridge.SiteStatus()

	snap.Advise("sam port", true, r.port.Addrs()[0]+", UDP "+cmp.Or(r.port.UDPAddr(), NoUDP), "")
	if len(status.UnusedOptions) > 0 {
		snap.Advise("sam options", true, "the site's settings apply instead of "+strings.Join(status.UnusedOptions, ", "), "")
	}
	if status.OtherSessions > 0 {
		text := fmt.Sprintf("%d with other keys than the site's; such sessions run on this machine's routers, and do not fail over", status.OtherSessions)
		snap.Advise("sam sessions", true, text, "")
	}
	if hosting := r.others.current(); hosting != nil {
		CheckDuplicates(snap, hosting)
	}
	Measure(snap, r.bridge.Status())
}

// CheckDuplicates adds a warning if other programs publish the Destinations of sessions.
func CheckDuplicates(snap *admin.Snapshot, hosting *onelease.Hosting) {
	if n := assembly.HostingOf(hosting).Duplicates(); n > 0 {
		snap.Advise("shared keys", false, "", fmt.Sprintf("another program publishes %d of the sessions' Destinations: %s", n, assembly.SharedKeysHint))
	}
}

// Measure adds the metrics of a bridge.
func Measure(s *admin.Snapshot, b sambridge.Status) {
	for style, count := range b.Sessions {
		admin.Measure(s, "onelease_sam_sessions", count, style)
	}
	admin.MeasureAll(s, map[string]uint64{
		"onelease_sam_connections":               uint64(b.Conns),
		"onelease_sam_streams":                   uint64(b.Streams),
		"onelease_sam_sessions_created_total":    b.Created,
		"onelease_sam_streams_connected_total":   b.Connected,
		"onelease_sam_streams_accepted_total":    b.Accepted,
		"onelease_sam_streams_refused_total":     b.RefusedStreams,
		"onelease_sam_forwards_failed_total":     b.ForwardsFailed,
		"onelease_sam_connections_refused_total": b.RefusedConns,
		"onelease_sam_connections_evicted_total": b.Evicted,
		"onelease_sam_wrong_passwords_total":     b.WrongPasswords,
		"onelease_sam_datagrams_delivered_total": b.DeliveredDatagrams,
		"onelease_sam_datagrams_dropped_total":   b.DroppedDatagrams,
		"onelease_sam_datagrams_sent_total":      b.SentDatagrams,
		"onelease_sam_datagrams_unsent_total":    b.UnsentDatagrams,
		"onelease_sam_datagrams_bad_total":       b.BadDatagrams,
	})
}
