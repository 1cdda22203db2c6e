package machinetest

import (
	"syscall"

	"github.com/onelease/onelease/internal/lib/disk"
)

// fill makes the writes within dir fail, until free is called.
func fill(dir string) (free func()) { return disk.Inject(dir, func() error { return syscall.ENOSPC }) }
