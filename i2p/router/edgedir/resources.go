package edgedir

import "fmt"

const (
	// MinOpenFiles is the lowest limit on open files that suits an edge. Public routers with 28,500
	// transit tunnels have held 12,000 TCP connections (i2pd's issue 2325).
	MinOpenFiles = 16384

	// defaultTransitTunnels is the limit of i2pd 2.59, for which its packages are sized.
	defaultTransitTunnels = 25_000
	maxTransitTunnels     = 1_000_000
	// transitTunnelSize is the memory for a transit tunnel with its share of connections and queues. An i2pd
	// with 50,000 to 150,000 of them has taken 470 MB (i2pd's issue 1509).
	transitTunnelSize = 4000
)

// affordableTunnels returns how many transit tunnels fit into half of the edge's memory.
func (e *Edge) affordableTunnels() int {
	if e.Memory == 0 {
		return maxTransitTunnels
	}
	tunnels := e.Memory / 2 / transitTunnelSize / 1000 * 1000
	return int(min(max(tunnels, defaultTransitTunnels), maxTransitTunnels))
}

// MemoryAdvice returns a warning if the edge accepts more transit tunnels than its memory holds, or nil.
func (e *Edge) MemoryAdvice() *Finding {
	affordable := e.affordableTunnels()
	if e.Memory == 0 || !e.config.isAbove("limits.transittunnels", 2*affordable) {
		return nil
	}
	return &Finding{Resources, false,
		fmt.Sprintf("the edge accepts %s transit tunnels, with which strangers can exhaust its %d MB of memory", e.config["limits.transittunnels"], e.Memory/1e6),
		fmt.Sprintf("set transittunnels = %d under [limits] in i2pd.conf, and restart i2pd", affordable)}
}

// CongestionFix is the advice for an edge that refuses tunnels at a limit. It keeps a metered connection limited.
func (e *Edge) CongestionFix() string {
	if limit := e.BandwidthLimit(); limit > 0 {
		return fmt.Sprintf("i2pd.conf limits it to %d KB/s, which ordinary transit can exceed until its tunnels expire after ten minutes; "+
			"raise bandwidth as far as the traffic quota allows and restart i2pd, or add an edge on an unmetered connection", limit)
	}
	return fmt.Sprintf("set bandwidth = X, share = 100, and transittunnels = %d under [limits] in i2pd.conf, and restart i2pd", e.affordableTunnels())
}

// limitsOpenFiles reports whether i2pd lowers its own limit on open files too far.
func (e *Edge) limitsOpenFiles() bool {
	return e.config.isAbove("limits.openfiles", 0) && e.config.isBelow("limits.openfiles", MinOpenFiles)
}

const raiseOpenFiles = "run onelease setup, or raise LimitNOFILE as docs/edges.md shows, and restart i2pd"

// FilesAdvice returns a warning if the edge's process is visible, and may open too few files for the
// transit that it allows. Otherwise it returns nil.
func (e *Edge) FilesAdvice() *Finding {
	_, limit := openFiles(e.process)
	isLifted := e.config.isAbove("limits.transittunnels", defaultTransitTunnels)
	if limit == 0 || limit >= MinOpenFiles || !isLifted || e.limitsOpenFiles() {
		return nil
	}
	return &Finding{Resources, false, fmt.Sprintf("the edge may open only %d files, which the connections of its transit tunnels can use up", limit), raiseOpenFiles}
}

// Stall returns what this process can see of why a handshake at a port has timed out, or "".
func (e *Edge) Stall(port uint16) string {
	if open, limit := openFiles(e.process); limit > 0 && open >= limit {
		return fmt.Sprintf("i2pd has used up its %d open files: %s", limit, raiseOpenFiles)
	}
	if e.listenerAt(port).waiting > 0 {
		// After a lack of descriptors, i2pd accepts again only if no other error has replaced that one
		// by its next check (NTCP2.cpp, HandleTerminationTimer, in 2.58).
		return "i2pd listens, but accepts no connections: if that lasts for over a minute, read its log, and run systemctl restart i2pd"
	}
	return ""
}

// A listener is the socket at which i2pd accepts NTCP2 over IPv4.
type listener struct {
	inode   uint64
	waiting uint64 // connections that i2pd has not accepted yet
}
