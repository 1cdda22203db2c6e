package setup

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/onelease/onelease/i2p/router/edgedir"
	"github.com/onelease/onelease/internal/userfile"
)

// These are the limits in the settings below. The first is systemd's default hard limit.
const (
	openFiles          = 524288
	trackedConnections = 131072
)

// These are the parts of packaging/dropins/i2pd-resources.conf.
const (
	filesSetting = `# Each peer over TCP takes a file. i2pd accepts no connection while it has none left.
LimitNOFILE=524288
`
	trackingSetting = `# A firewall tracks each peer too, and drops new connections while its table is full. This never lowers a size.
ExecStartPre=-+/bin/sh -c 'for f in /proc/sys/net/netfilter/nf_conntrack_buckets /proc/sys/net/netfilter/nf_conntrack_max; do [ ! -e $$f ] || [ $$(cat $$f) -ge 131072 ] || echo 131072 >$$f; done'
`
)

// planResources gives i2pd the open files and the tracked connections for the transit that it allows.
func (p *Plan) planResources(i2pd unitState) {
	isLow := i2pd.openFiles > 0 && i2pd.openFiles < edgedir.MinOpenFiles
	if isLow && userfile.Exists(p.host.path(resourcesDropIn)) {
		p.notef("i2pd may open only %d files, which transit can use up: find the LimitNOFILE that overrides setup's with systemctl cat i2pd", i2pd.openFiles)
	}

	settings := trackingSetting
	lacksFiles := i2pd.openFiles > 0 && i2pd.openFiles < openFiles
	if lacksFiles {
		settings = filesSetting + settings
	}
	isFirstSetup := !p.site.enabled // i2pd restarts anyway, and a firewall may come later
	if !isFirstSetup && !lacksFiles && !p.host.tracksFewConnections() {
		return
	}
	if p.addDropIn(resourcesDropIn, "[Service]\n"+settings) {
		p.restartI2pd = true
	}
}

func (h *Machine) tracksFewConnections() bool {
	text, _ := readText(h.path("/proc/sys/net/netfilter/nf_conntrack_max")) // missing without a firewall
	size, err := strconv.Atoi(strings.TrimSpace(text))
	return err == nil && size < trackedConnections
}

// memoryOf returns the number of bytes that a unit may use, or 0 if that is unknown.
func (h *Machine) memoryOf(unit unitState) int64 {
	var kilobytes int64
	text, _ := readText(h.path("/proc/meminfo"))
	if _, total, found := strings.Cut(text, "MemTotal:"); found {
		fmt.Sscan(total, &kilobytes)
	}
	if unit.memory > 0 && unit.memory < kilobytes*1024 {
		return unit.memory
	}
	return kilobytes * 1024
}
