package netem

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"runtime"
	"strings"

	"golang.org/x/sys/unix"
)

const threadNamespace = "/proc/thread-self/ns/net"

// deviceSetup is input for ip(8). The route specifies the congestion control algorithm, so that
// results do not depend on the machine's default.
const deviceSetup = `link set lo up
link set wan mtu %d txqueuelen 4000 up
addr add %v/32 dev wan
route add %d.0.0.0/8 dev wan congctl cubic %s
route add %d.0.0.0/8 dev wan congctl cubic %s
`

// detourRoute has the options of the routes from and to a distant host. TCP must not react to a detour,
// which stands for delays on other connections. So it starts with a large window, and has a long timeout.
const detourRoute = "initcwnd 1000 initrwnd 1000 rto_min 30s"

// receiveBuffers is the value of tcp_rmem. Its default must hold what a detour does.
const receiveBuffers = "4096 1048576 6291456"

// A Namespace is a network namespace whose only external interface is a TUN device.
type Namespace struct {
	Addr netip.Addr

	port
	namespace *os.File
	tun       int
}

// newNamespace sets up the calling thread's namespace.
func newNamespace(addr netip.Addr, link Link) (*Namespace, error) {
	tun, err := unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, fmt.Errorf("open /dev/net/tun: %w", err)
	}
	h := &Namespace{Addr: addr, tun: tun, port: port{
		addr:    addr,
		link:    link,
		paths:   map[*port]*path{},
		deliver: func(b []byte) { rawIO(unix.SYS_WRITE, tun, b) },
	}}
	if err := h.configure(); err != nil {
		unix.Close(tun)
		return nil, err
	}
	return h, nil
}

func (h *Namespace) configure() error {
	request, err := unix.NewIfreq("wan")
	if err != nil {
		return err
	}
	request.SetUint16(unix.IFF_TUN | unix.IFF_NO_PI)
	if err := unix.IoctlIfreq(h.tun, unix.TUNSETIFF, request); err != nil {
		return fmt.Errorf("create a TUN device: %w", err)
	}
	if err := os.WriteFile("/proc/sys/net/ipv4/tcp_rmem", []byte(receiveBuffers), 0); err != nil {
		return err
	}
	var options string
	if h.Addr.As4()[0] == distantOctet {
		options = detourRoute
	}
	ip := exec.Command("ip", "-batch", "-")
	ip.Stdin = strings.NewReader(fmt.Sprintf(deviceSetup, mtu, h.Addr, firstOctet, options, distantOctet, detourRoute))
	if out, err := ip.CombinedOutput(); err != nil {
		return fmt.Errorf("run ip (package iproute2): %w: %s", err, out)
	}
	h.namespace, err = os.Open(threadNamespace)
	return err
}

// Do calls f in the host's namespace. Sockets and processes that f creates belong to the host;
// goroutines that it starts do not.
func (h *Namespace) Do(f func() error) error {
	return onThread(func() error {
		if err := enterNamespace(h.namespace); err != nil {
			return err
		}
		return f()
	})
}

// Dial connects from the host to a numeric TCP address.
func (h *Namespace) Dial(ctx context.Context, addr string) (conn net.Conn, err error) {
	err = h.Do(func() error {
		conn, err = new(net.Dialer).DialContext(ctx, "tcp4", addr)
		return err
	})
	return conn, err
}

// Listen listens on a numeric TCP address of the host.
func (h *Namespace) Listen(addr string) (ln net.Listener, err error) {
	err = h.Do(func() error {
		ln, err = net.Listen("tcp4", addr)
		return err
	})
	return ln, err
}

// SetBlackHole sets whether all packets from and to the host are dropped.
func (h *Namespace) SetBlackHole(on bool) { h.cut.Store(on) }

// SetUplinkCut is like SetBlackHole, but the host's direct links keep working.
func (h *Namespace) SetUplinkCut(on bool) { h.uplinkCut.Store(on) }

// SetLoss sets the percentage of packets from and to the host that are dropped, on all its links.
func (h *Namespace) SetLoss(percent int) { h.lossPercent.Store(int32(percent)) }

// translation is input for nft(8): a stateless NAT from the host's address to a new one, except for
// the given peers.
const translation = `table ip renumber {
	chain out { type filter hook postrouting priority 0; oifname wan ip daddr != { %[3]s } ip saddr set %[2]v; }
	chain in {
		type filter hook prerouting priority -300
		iifname wan ip saddr != { %[3]s } ip daddr %[1]v drop
		ip daddr %[2]v ip daddr set %[1]v
	}
}
`

// Renumber gives the host a new public address, as a provider does to a home router. Programs on the
// host are not notified, and their connections break, except those to the private peers. It needs
// nft(8), and works once.
func (h *Namespace) Renumber(private ...*Namespace) error {
	peers := h.Addr.String()
	for _, peer := range private {
		peers += ", " + peer.Addr.String()
	}
	nft := exec.Command("nft", "-f", "-")
	nft.Stdin = strings.NewReader(fmt.Sprintf(translation, h.Addr, h.Addr.Next(), peers))
	return h.Do(func() error {
		if out, err := nft.CombinedOutput(); err != nil {
			return fmt.Errorf("run nft (package nftables): %w: %s", err, out)
		}
		return nil
	})
}

// DirectBytes returns how many bytes were sent to the host over direct links.
func (h *Namespace) DirectBytes() int64 { return h.directBytes.Load() }

// onThread calls f on a locked thread, and restores the thread's namespace afterwards.
func onThread(f func() error) error {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	home, err := os.Open(threadNamespace)
	if err != nil {
		return err
	}
	defer home.Close()
	defer func() {
		if err := enterNamespace(home); err != nil {
			panic(err) // other goroutines would run in the wrong namespace
		}
	}()
	return f()
}

func enterNamespace(namespace *os.File) error {
	return os.NewSyscallError("setns", unix.Setns(int(namespace.Fd()), unix.CLONE_NEWNET))
}
