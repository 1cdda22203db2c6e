package longhaul

import (
	"fmt"

	"golang.org/x/sys/unix"
)

func selectBBR(fd uintptr) error {
	return unix.SetsockoptString(int(fd), unix.IPPROTO_TCP, unix.TCP_CONGESTION, "bbr")
}

// Check returns an error if Tune would have no effect.
func Check() error {
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err == nil {
		defer unix.Close(fd)
		err = selectBBR(uintptr(fd))
	}
	if err != nil {
		return fmt.Errorf("select the TCP congestion control BBR: %w", err)
	}
	return nil
}
