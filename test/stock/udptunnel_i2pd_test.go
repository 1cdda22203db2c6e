package stock

import (
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/test/i2pd"
	"github.com/onelease/onelease/test/testkit"
)

// TestUDPTunnel checks that a program can reach a UDP service through the UDP tunnel of the oldest
// and the newest i2pd, and that its packets keep arriving and being answered.
func TestUDPTunnel(t *testing.T) {
	for _, version := range []string{i2pd.Oldest, i2pd.Newest} {
		t.Run(version, func(t *testing.T) {
			t.Parallel()
			udpTunnel(t, version)
		})
	}
}

func udpTunnel(t *testing.T, version string) {
	keys, visitor := testkit.Keys(t), visitorRouters[0]
	local, err := net.ListenPacket("udp", "127.0.0.1:0") // find a free port
	if err != nil {
		t.Fatal(err)
	}
	entry := local.LocalAddr().(*net.UDPAddr)
	local.Close()
	tunnels := filepath.Join(t.TempDir(), "tunnels.conf")
	text := fmt.Sprintf("[udp]\ntype = udpclient\naddress = 127.0.0.1\nport = %d\ndestination = %s\ndestinationport = 7\n"+
		"inbound.length = 1\noutbound.length = 1\n", entry.Port, keys.Destination.Base32())
	if err := os.WriteFile(tunnels, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	routers := i2pd.Start(t, i2pd.Config{
		Version: version, Routers: 13, Floodfills: floodfills, Killable: members,
		Args: map[int][]string{visitor: {"--tunconf=" + tunnels}},
	})
	var received atomic.Int64
	service := backend.Packets(backend.UDP, 7, func(_ context.Context, conn net.PacketConn) error {
		for b := make([]byte, 2000); ; received.Add(1) {
			n, from, err := conn.ReadFrom(b)
			if err != nil {
				return err
			}
			conn.WriteTo(b[:n], from) // a failed write counts as packet loss
		}
	})
	node, err := onelease.Start(onelease.Config{
		Keys: keys, Dir: t.TempDir(), Routers: threeMembers(routers), Policy: testPolicy, Logger: errorLogger(t),
		Service: service,
	})
	if err != nil {
		t.Fatal(err)
	}
	defer node.Close()
	took := testkit.Within(t, 2*time.Minute, "the service's LeaseSet reaches the netDB", func() bool {
		return len(routers.LookupLeaseSet(t.Context(), keys.Destination.Hash())) > 0
	})
	t.Logf("published after %.1f s", took.Seconds())
	program, err := net.DialUDP("udp", nil, entry)
	if err != nil {
		t.Fatal(err)
	}
	defer program.Close()
	awaitEcho(t, program)
	received.Store(0)

	// More packets must be answered than a tunnel sends without an acknowledgement. The number that it
	// takes is up to i2pd: 2.59 picks another path whenever an acknowledgement is a round trip late,
	// and stays on a dead one for 8 s.
	const wantAnswers, timeout = 600, 3 * time.Minute
	var answered atomic.Int64
	testkit.Check(t, program.SetReadDeadline(time.Time{}))
	go countAnswers(program, &answered)
	sent := 0
	for began := time.Now(); answered.Load() < wantAnswers && time.Since(began) < timeout; {
		sent += sendBurst(t, program)
	}
	got, arrived := answered.Load(), received.Load()
	t.Logf("i2pd %s: of %d packets, %d arrived and %d were answered", routers.Version, sent, arrived, got)
	if got < wantAnswers {
		t.Errorf("%d packets were answered within %v, want %d", got, timeout, wantAnswers)
	}
}

const udpPacketSize = 200

// sendBurst sends packets and pauses, and returns their number. The tunnel identifies its sender in
// the first packet of a burst, and sends the others raw.
func sendBurst(t *testing.T, program *net.UDPConn) int {
	const burst = 10
	for range burst {
		if _, err := program.Write(make([]byte, udpPacketSize)); err != nil {
			t.Fatal(err)
		}
		time.Sleep(5 * time.Millisecond)
	}
	time.Sleep(150 * time.Millisecond)
	return burst
}

// countAnswers counts the echoes of sendBurst until the connection is closed.
func countAnswers(program *net.UDPConn, answered *atomic.Int64) {
	for b := make([]byte, 2000); ; {
		size, err := program.Read(b)
		if err != nil {
			return
		}
		if size == udpPacketSize {
			answered.Add(1)
		}
	}
}

// awaitEcho sends packets until one is answered, since both ends are still building tunnels.
func awaitEcho(t *testing.T, program *net.UDPConn) {
	t.Helper()
	for began := time.Now(); time.Since(began) < 2*time.Minute; {
		program.Write([]byte("is anybody there?"))
		program.SetReadDeadline(time.Now().Add(time.Second))
		if _, err := program.Read(make([]byte, 100)); err == nil {
			t.Logf("the first answer after %.1f s", time.Since(began).Seconds())
			for err == nil { // drain the replies that are still in flight
				program.SetReadDeadline(time.Now().Add(2 * time.Second))
				_, err = program.Read(make([]byte, 100))
			}
			return
		}
	}
	t.Fatal("no packet was answered in two minutes")
}
