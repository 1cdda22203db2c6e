package netem

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"runtime"
	"sync"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

const (
	// Namespace i has the address 30.(i+1).0.1. That looks public to I2P routers, and gives each host
	// its own /16, which no two hops of a tunnel may share.
	firstOctet = 30
	// distantOctet replaces it for distant hosts, so that one route covers them.
	distantOctet = 31
	maxHosts     = 250
)

// A Network forwards packets between its hosts.
type Network struct {
	epoll     int
	forwarder sync.WaitGroup

	mu        sync.Mutex
	hosts     []*Namespace
	scheduler scheduler
	closed    bool
}

// New starts a network without hosts.
func New() (*Network, error) {
	epoll, err := unix.EpollCreate1(unix.EPOLL_CLOEXEC)
	if err != nil {
		return nil, fmt.Errorf("netem: %w", err)
	}
	n := &Network{epoll: epoll, scheduler: scheduler{random: rand.New(rand.NewPCG(1, 1))}}
	n.forwarder.Go(n.forward)
	return n, nil
}

// Close stops forwarding and removes the hosts' devices.
func (n *Network) Close() {
	n.mu.Lock()
	n.closed = true
	n.mu.Unlock()
	n.forwarder.Wait()
	for _, h := range n.hosts {
		unix.Close(h.tun)
		h.namespace.Close()
	}
	unix.Close(n.epoll)
}

// Add adds a host in a new network namespace. It must not run concurrently with itself or AddSelf.
func (n *Network) Add(link Link) (*Namespace, error) { return n.addNamespace(firstOctet, link) }

// AddDistant is like Add, for a host that can have a detour. Its link must lose nothing, since its TCP
// connections have a timeout of 30 s.
func (n *Network) AddDistant(link Link) (*Namespace, error) {
	return n.addNamespace(distantOctet, link)
}

// SetDetour replaces the detour of a distant host. The forwarder calls it for one packet at a time.
func (n *Network) SetDetour(h *Namespace, detour Detour) {
	n.mu.Lock()
	defer n.mu.Unlock()
	h.detour = detour
}

func (n *Network) addNamespace(octet byte, link Link) (h *Namespace, err error) {
	err = onThread(func() error {
		if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
			return fmt.Errorf("netem: create a namespace: %w", err)
		}
		h, err = n.add(octet, link)
		return err
	})
	return h, err
}

// AddSelf adds the caller's own network namespace as a host.
func (n *Network) AddSelf(link Link) (*Namespace, error) { return n.add(firstOctet, link) }

func (n *Network) add(octet byte, link Link) (*Namespace, error) {
	index := len(n.hosts)
	if index >= maxHosts {
		return nil, errors.New("netem: too many hosts")
	}
	h, err := newNamespace(netip.AddrFrom4([4]byte{octet, byte(index + 1), 0, 1}), link)
	if err != nil {
		return nil, fmt.Errorf("netem: %w", err)
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.hosts = append(n.hosts, h)
	return h, unix.EpollCtl(n.epoll, unix.EPOLL_CTL_ADD, h.tun, &unix.EpollEvent{Events: unix.EPOLLIN, Fd: int32(index)})
}

// Connect adds a direct link between two hosts, which carries all packets between them.
func (n *Network) Connect(a, b *Namespace, link Link) {
	n.mu.Lock()
	defer n.mu.Unlock()
	a.pathTo(&b.port).direct = &link
	b.pathTo(&a.port).direct = &link
}

// SetOneWayCut sets whether packets from one host to another are dropped.
func (n *Network) SetOneWayCut(from, to *Namespace, on bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	from.pathTo(&to.port).cut = on
}

// Stats returns the counts since New.
func (n *Network) Stats() Stats {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.scheduler.stats
}

// forward runs until Close. It sleeps in the kernel on its own thread, because waking from a Go
// timer would depend on threads of lower priority.
func (n *Network) forward() {
	runtime.LockOSThread() // never unlocked, so that the high-priority thread exits with this goroutine
	// If this is not permitted, more packets are late, which Stats reports.
	_ = unix.Setpriority(unix.PRIO_PROCESS, unix.Gettid(), -20)
	events := make([]unix.EpollEvent, maxHosts)
	start := time.Now()
	for {
		pause := unix.NsecToTimespec(int64(tick - time.Since(start)%tick))
		_ = unix.Nanosleep(&pause, nil) // an interruption only causes an extra iteration
		ready, _ := unix.EpollWait(n.epoll, events, 0)
		if !n.step(events[:max(ready, 0)], time.Since(start)) {
			return
		}
	}
}

func (n *Network) step(ready []unix.EpollEvent, now time.Duration) (open bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, event := range ready {
		n.readLocked(n.hosts[event.Fd], now)
	}
	n.scheduler.advance(now)
	return !n.closed
}

// readLocked schedules all packets that a host has sent.
func (n *Network) readLocked(from *Namespace, now time.Duration) {
	for more := true; more; {
		p := n.scheduler.newPacket()
		p.size = rawIO(unix.SYS_READ, from.tun, p.data[:])
		more = p.size > 0
		if to := n.destinationLocked(p.data[:p.size]); to != nil {
			n.scheduler.send(p, &from.port, &to.port, now)
		} else {
			n.scheduler.release(p)
		}
	}
}

// destinationLocked returns the host whose /16 an IPv4 packet is addressed to, or nil.
func (n *Network) destinationLocked(ip []byte) *Namespace {
	if len(ip) < 20 || ip[0]>>4 != 4 {
		return nil
	}
	if i := int(ip[17]) - 1; i >= 0 && i < len(n.hosts) && ip[16] == n.hosts[i].Addr.As4()[0] {
		return n.hosts[i]
	}
	return nil
}

// rawIO reads or writes a non-blocking descriptor without notifying the Go scheduler. It returns the
// number of bytes, 0 on error.
func rawIO(call uintptr, fd int, b []byte) int {
	n, _, errno := unix.RawSyscall(call, uintptr(fd), uintptr(unsafe.Pointer(&b[0])), uintptr(len(b)))
	if errno != 0 {
		return 0
	}
	return int(n)
}
