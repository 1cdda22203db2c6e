package longhaul

import (
	"fmt"

	"golang.org/x/sys/unix"
)

func selectBBR(fd uintptr) error {
	return unix.SetsockoptString(int(fd), unix.IPPROTO_TCP, unix.TCP_CONGESTION, "bbr")
}

// maxUnsent is the number of unsent bytes above which a write blocks.
const maxUnsent = 32 << 10

func limitUnsent(fd uintptr) {
	_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_NOTSENT_LOWAT, maxUnsent) // Linux has had it since 3.12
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
