package i2pd

import (
	"fmt"
	"net/netip"
	"sync"

	"golang.org/x/sys/unix"
)

// enter completes the setup of the namespaces from within. It mounts a /proc for the PID namespace,
// and brings lo up.
func enter() error {
	if err := unix.Mount("proc", "/proc", "proc", 0, ""); err != nil {
		return fmt.Errorf("mount /proc inside the new namespaces: %w", err)
	}
	request, err := unix.NewIfreq("lo")
	if err != nil {
		return err
	}
	request.SetUint16(unix.IFF_UP)
	return netdevice(unix.SIOCSIFFLAGS, request)
}

// addressMu is held until a new address has been given its /32 mask. Until then the address has the
// mask of its class, so other addresses would become secondary to it, and would be removed when its
// mask changes.
var addressMu sync.Mutex

// addAddress adds the address to lo as a /32, with the label lo:index.
func addAddress(index int, addr netip.Addr) error {
	addressMu.Lock()
	defer addressMu.Unlock()
	ip, mask := addr.As4(), []byte{255, 255, 255, 255}
	if err := setInet4(index, unix.SIOCSIFADDR, ip[:]); err != nil {
		return err
	}
	return setInet4(index, unix.SIOCSIFNETMASK, mask)
}

func setInet4(index int, op uint, value []byte) error {
	request, err := unix.NewIfreq(fmt.Sprintf("lo:%d", index))
	if err != nil {
		return err
	}
	if err := request.SetInet4Addr(value); err != nil {
		return err
	}
	return netdevice(op, request)
}

// netdevice performs a netdevice(7) ioctl on a temporary socket.
func netdevice(op uint, request *unix.Ifreq) error {
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return fmt.Errorf("set up lo: %w", err)
	}
	defer unix.Close(fd)
	if err := unix.IoctlIfreq(fd, op, request); err != nil {
		return fmt.Errorf("set up %s: ioctl %#x: %w", request.Name(), op, err)
	}
	return nil
}
