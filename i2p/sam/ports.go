package sam

import (
	"maps"
	"slices"
	"strconv"
	"strings"
)

// maxPorts limits the ports in a SESSION WEIGHT line.
const maxPorts = 256

// A portHealth maps a backend's ports to whether they work. Port 0 stands for all ports without an
// entry, and does not work unless it has one. A nil portHealth says nothing about ports.
type portHealth map[uint16]bool

func (h portHealth) works(port uint16) bool {
	if works, listed := h[port]; listed {
		return works
	}
	return h[0]
}

// with returns the ports that work, or those that do not, in order.
func (h portHealth) with(works bool) []uint16 {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(h)), func(port uint16) bool { return h[port] != works })
}

// healthOptions are the options of SESSION WEIGHT that hold a portHealth.
var healthOptions = []struct {
	key   string
	works bool
}{{"PORTS", true}, {"FAILED_PORTS", false}}

// appendOptions appends nothing if there are too many ports, so that HEALTHY applies to all.
func (h portHealth) appendOptions(b []byte) []byte {
	if len(h) > maxPorts {
		return b
	}
	for _, option := range healthOptions {
		var numbers []string
		for _, port := range h.with(option.works) {
			numbers = append(numbers, strconv.Itoa(int(port)))
		}
		if len(numbers) > 0 {
			b = AppendOption(b, option.key, strings.Join(numbers, ","))
		}
	}
	return b
}

func parsePortHealth(cmd *Command) (portHealth, error) {
	var h portHealth
	for _, option := range healthOptions {
		list := cmd.Value(option.key)
		if list == "" {
			continue
		}
		if h == nil {
			h = portHealth{}
		}
		for number := range strings.SplitSeq(list, ",") {
			port, err := strconv.ParseUint(number, 10, 16)
			h[uint16(port)] = option.works
			if err != nil || len(h) > maxPorts {
				return nil, Refusef(ResultI2PError, "%s=%.40q: want up to %d ports from 0 to 65535, separated by commas", option.key, list, maxPorts)
			}
		}
	}
	return h, nil
}

// failsAt reports whether the backend cannot serve a port.
func (n *backend) failsAt(port uint16) bool {
	if ports := n.ports.Load(); ports != nil && *ports != nil {
		return !ports.works(port)
	}
	return n.unhealthy.Load()
}

// outranked reports whether other backends take the new streams of all ports that ss could serve.
func (ss *session) outranked(all []*session) bool {
	at := func(port uint16, fails func(*backend) bool) bool {
		return slices.ContainsFunc(all, func(other *session) bool {
			n := other.backend
			return n != nil && n.weight.Load() > 0 && n.priority(fails(n)) < ss.backend.priority(fails(ss.backend)) &&
				other.matches(&Packet{Protocol: ss.listenProtocol, ToPort: port})
		})
	}
	var working []uint16
	if ports := ss.backend.ports.Load(); ports != nil {
		working = ports.with(true)
	}
	if len(working) == 0 {
		return at(ss.listenPort, func(n *backend) bool { return n.unhealthy.Load() })
	}
	return !slices.ContainsFunc(working, func(port uint16) bool {
		return !at(port, func(n *backend) bool { return n.failsAt(port) })
	})
}
