package clustermember

import (
	"context"
	"crypto/tls"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"time"

	"github.com/onelease/onelease/cluster/dialer"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/internal/accept"
	"github.com/onelease/onelease/internal/longhaul"
	"github.com/onelease/onelease/internal/memconn"
	"github.com/onelease/onelease/internal/rawio"
	"github.com/onelease/onelease/internal/sockets"
)

// forwardTimeout is how long a backend may take to name a member, and the member to accept it.
const forwardTimeout = 5 * time.Second

// A port is the machine's only listener. The balancer accepts all connections, and returns those
// that are meant for a frontend or a backend: see dialer.Member.
type port struct {
	network  sockets.Network
	address  string
	log      *slog.Logger
	tcp      net.Listener
	balancer *balancerListener // receives the connections of tcp and of this process
	done     chan struct{}     // closed when tcp no longer accepts

	mu      sync.Mutex
	members map[target]*memconn.Listener
}

// A target identifies a member on this machine. destination is as in pki.Identity.
type target struct {
	role              pki.Role
	name, destination string
	machine           bool // instead of a member: see ListenMachines
}

// hostNetwork is the operating system's TCP, tuned for visitors' packets.
type hostNetwork struct{}

func (hostNetwork) Listen(address string) (net.Listener, error) {
	ln, err := longhaul.Listen(address)
	if err != nil {
		return nil, err
	}
	return rawio.Listener(ln), nil
}

func (hostNetwork) Dial(ctx context.Context, address string) (net.Conn, error) {
	conn, err := longhaul.Dial(ctx, address)
	if err != nil {
		return nil, err
	}
	return rawio.Conn(conn), nil
}

func listen(network sockets.Network, address, local string, log *slog.Logger) (*port, error) {
	tcp, err := network.Listen(local)
	if err != nil {
		return nil, fmt.Errorf("listen for other machines: %w", err)
	}
	if isLoopbackByName(local, tcp.Addr()) {
		log.Warn("this machine's name resolves to a loopback address, where no other machine can reach it", "name", local, "addr", tcp.Addr(),
			"hint", "correct /etc/hosts, or add --listen with the address that the others use")
	}
	p := &port{
		network:  network,
		address:  address,
		log:      log,
		tcp:      accept.WithRetry(tcp, log),
		balancer: &balancerListener{Listener: memconn.Listen(address), log: log, called: make(chan struct{})},
		done:     make(chan struct{}),
		members:  map[target]*memconn.Listener{},
	}
	go p.accept()
	return p, nil
}

// isLoopbackByName reports whether listening on address has led to the loopback although the operator
// did not ask for that. Debian maps a machine's own name to 127.0.1.1.
func isLoopbackByName(address string, got net.Addr) bool {
	return dialer.Loopback(got.String()) && !dialer.Loopback(address)
}

func (p *port) accept() {
	defer close(p.done)
	for {
		conn, err := p.tcp.Accept()
		if err != nil {
			return
		}
		if p.balancer.Hand(context.Background(), conn) != nil {
			conn.Close()
		}
	}
}

// dial connects to another machine, or in memory to this one, whose own address may be unreachable
// from behind a NAT.
func (p *port) dial(ctx context.Context, addr string) (net.Conn, error) {
	if addr == p.address {
		return p.balancer.Dial(ctx)
	}
	return p.network.Dial(ctx, addr)
}

// open returns the listener of a member, replacing any earlier one.
func (p *port) open(t target) net.Listener {
	ln := memconn.Listen(p.address)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.members[t] = ln
	return remoteListener{ln}
}

// A remoteListener has an address that is not local, so that a frontend requires TLS on it.
type remoteListener struct{ net.Listener }

func (remoteListener) Addr() net.Addr { return new(net.TCPAddr) }

// forward implements controlplane.Config.Forward. A backend reaches only the backend of its own
// Destination.
func (p *port) forward(conn net.Conn, client tls.ConnectionState) {
	ctx, cancel := context.WithTimeout(context.Background(), forwardTimeout)
	defer cancel()
	t, err := readTarget(conn, client)
	p.mu.Lock()
	ln := p.members[t]
	p.mu.Unlock()
	if err == nil && ln == nil {
		err = fmt.Errorf("no %.20q named %.80q runs on this machine", t.role, t.name)
	}
	if err == nil {
		err = ln.Hand(ctx, conn)
	}
	if err != nil {
		p.log.Debug("cannot forward connection", "addr", conn.RemoteAddr(), "err", err)
		conn.Close()
	}
}

// readTarget returns whom a forwarded connection is for.
func readTarget(conn net.Conn, client tls.ConnectionState) (t target, err error) {
	if client.NegotiatedProtocol == dialer.MachineProtocol {
		return target{machine: true}, nil
	}

	conn.SetReadDeadline(time.Now().Add(forwardTimeout))
	defer conn.SetReadDeadline(time.Time{})
	t.role, t.name, err = dialer.ReadTarget(conn)
	if caller, _ := pki.PeerIdentity(client); t.role == pki.Backend {
		t.destination = caller.Destination
	}
	return t, err
}

func (p *port) close() {
	p.tcp.Close()
	p.balancer.Close()
	<-p.done
}
