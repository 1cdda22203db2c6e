package doctor

import (
	"encoding/binary"
	"fmt"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"
)

// hostnames returns the machine's host name, and its aliases in /etc/hosts. It does not use DNS.
func hostnames() []string {
	name, err := os.Hostname()
	if err != nil || name == "" || name == "localhost" {
		return nil
	}
	names := []string{name}
	hosts, _ := os.ReadFile("/etc/hosts")
	for line := range strings.Lines(string(hosts)) {
		line, _, _ = strings.Cut(line, "#")
		if fields := strings.Fields(line); slices.Contains(fields, name) {
			names = append(names, slices.DeleteFunc(fields[1:], func(alias string) bool {
				return strings.Contains(alias, "localhost") || strings.HasPrefix(alias, "ip6-")
			})...)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// listening returns the local addresses of the sockets that accept traffic on a port. The network
// is "tcp" or "udp". It works only on Linux.
func listening(network string, port uint16) ([]netip.Addr, error) {
	table, err := os.ReadFile("/proc/net/" + network)
	if err != nil {
		return nil, err
	}
	table6, _ := os.ReadFile("/proc/net/" + network + "6") // absent without IPv6
	return parseSockets(string(table)+string(table6), port), nil
}

// parseSockets parses the format of /proc/net/tcp (proc_net(5)), in which addresses are 32-bit
// words in the machine's byte order, and a listening socket has the remote port 0.
func parseSockets(table string, port uint16) (addrs []netip.Addr) {
	for line := range strings.Lines(table) {
		fields := strings.Fields(line)
		if len(fields) < 3 || !strings.HasSuffix(fields[2], ":0000") {
			continue
		}
		words, ok := strings.CutSuffix(fields[1], fmt.Sprintf(":%04X", port))
		var raw []byte
		for ; ok && len(words) >= 8; words = words[8:] {
			word, _ := strconv.ParseUint(words[:8], 16, 32)
			raw = binary.NativeEndian.AppendUint32(raw, uint32(word))
		}
		if addr, ok := netip.AddrFromSlice(raw); ok {
			addrs = append(addrs, addr.Unmap())
		}
	}
	return addrs
}
