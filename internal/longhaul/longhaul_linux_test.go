package longhaul

import (
	"net"
	"testing"

	"golang.org/x/sys/unix"
)

func control(t *testing.T, conn net.Conn, f func(fd int) error) {
	t.Helper()
	raw, err := conn.(*net.TCPConn).SyscallConn()
	if err != nil {
		t.Fatal(err)
	}
	if err := raw.Control(func(fd uintptr) { err = f(int(fd)) }); err != nil {
		t.Fatal(err)
	}
	if err != nil {
		t.Fatal(err)
	}
}

// TestLoopbackIsLeftAlone checks that a connection within the machine keeps its congestion control,
// because BBR's pacing would only cost CPU time there. TestWAN checks distant connections.
func TestLoopbackIsLeftAlone(t *testing.T) {
	ln, err := Listen("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	conn, err := Dial(t.Context(), ln.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	control(t, conn, func(fd int) error { return unix.SetsockoptString(fd, unix.IPPROTO_TCP, unix.TCP_CONGESTION, "reno") })
	Tune(conn)
	var got string
	control(t, conn, func(fd int) (err error) {
		got, err = unix.GetsockoptString(fd, unix.IPPROTO_TCP, unix.TCP_CONGESTION)
		return err
	})
	if got != "reno" {
		t.Errorf("congestion control = %q, want reno", got)
	}
}
