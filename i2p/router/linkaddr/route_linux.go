package linkaddr

import (
	"encoding/binary"
	"fmt"
	"net/netip"
	"syscall"

	"golang.org/x/sys/unix"
)

// Routed returns the link address that Add has given the machine, or the zero Addr. It needs no privileges.
func Routed() (netip.Addr, error) {
	routes, err := dumpRoutes()
	if err != nil {
		return netip.Addr{}, fmt.Errorf("read the local routes: %w", err)
	}
	for _, route := range routes {
		attributes, _ := syscall.ParseNetlinkRouteAttr(&route) // an error leaves no attributes
		for _, attribute := range attributes {
			if a, _ := netip.AddrFromSlice(attribute.Value); attribute.Attr.Type == unix.RTA_DST && isRandom(a) {
				return a, nil
			}
		}
	}
	return netip.Addr{}, nil
}

// dumpRoutes returns the local IPv4 routes that have routeProtocol. The kernel selects them, because
// syscall.NetlinkRIB would copy all tables, which can have a million routes.
func dumpRoutes() (routes []syscall.NetlinkMessage, err error) {
	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_RAW|unix.SOCK_CLOEXEC, unix.NETLINK_ROUTE)
	if err != nil {
		return nil, err
	}
	defer unix.Close(fd)
	_ = unix.SetsockoptInt(fd, unix.SOL_NETLINK, unix.NETLINK_GET_STRICT_CHK, 1) // before Linux 4.20, all routes arrive

	request, err := binary.Append(nil, binary.NativeEndian, struct {
		unix.NlMsghdr
		unix.RtMsg
	}{
		unix.NlMsghdr{
			Len:   unix.SizeofNlMsghdr + unix.SizeofRtMsg,
			Type:  unix.RTM_GETROUTE,
			Flags: unix.NLM_F_REQUEST | unix.NLM_F_DUMP,
		},
		unix.RtMsg{Family: unix.AF_INET, Table: unix.RT_TABLE_LOCAL, Protocol: routeProtocol},
	})
	if err != nil {
		return nil, err
	}
	if _, err := unix.Write(fd, request); err != nil {
		return nil, err
	}

	for {
		const maxReply = 8192 // the kernel's limit for a reader that offers no more
		reply := make([]byte, maxReply)
		n, err := unix.Read(fd, reply)
		if err != nil {
			return nil, err
		}
		messages, err := syscall.ParseNetlinkMessage(reply[:n])
		if err != nil {
			return nil, err
		}
		for _, m := range messages {
			var route unix.RtMsg
			_, err := binary.Decode(m.Data, binary.NativeEndian, &route)
			switch {
			case m.Header.Type != unix.RTM_NEWROUTE: // the end, or a refusal by a kernel that has no such table
				return routes, nil
			case err == nil && route.Protocol == routeProtocol && route.Type == unix.RTN_LOCAL:
				routes = append(routes, m)
			}
		}
	}
}
