package machinetest

import (
	"sync"
	"syscall"
	"time"

	"github.com/onelease/onelease/internal/disk"
)

// fill makes the writes within dir fail, until free is called.
func fill(dir string) (free func()) { return disk.Inject(dir, func() error { return syscall.ENOSPC }) }

// A diskFault affects the writes to a machine's whole directory.
type diskFault struct {
	since  time.Time
	stalls bool
	end    func() // may be called again, and by any goroutine
}

// StallDisk makes the machine's writes wait for that long, or until RepairDisk or the end of its process.
func (m *Machine) StallDisk(duration time.Duration) {
	m.w.Logf("the disk of %s stalls for %v", m.Name, duration)
	ended := make(chan struct{})
	fault := m.breakDisk(true, ended, func() error {
		<-ended
		return nil
	})
	time.AfterFunc(duration, fault.end)
}

// SetDiskReadOnly makes the machine's writes fail, until RepairDisk or the end of its process.
func (m *Machine) SetDiskReadOnly() {
	m.w.Logf("the disk of %s is read-only", m.Name)
	m.breakDisk(false, make(chan struct{}), func() error { return syscall.EROFS })
}

func (m *Machine) breakDisk(stalls bool, ended chan struct{}, write func() error) *diskFault {
	m.endDiskFault()
	remove := disk.Inject(m.Dir, write)
	fault := &diskFault{since: time.Now(), stalls: stalls}
	fault.end = sync.OnceFunc(func() {
		remove()
		m.diskFault.Store(nil)
		close(ended)
	})
	m.diskFault.Store(fault)
	return fault
}

func (m *Machine) endDiskFault() {
	if fault := m.diskFault.Load(); fault != nil {
		fault.end()
	}
}

// RepairDisk ends all faults of the disk.
func (m *Machine) RepairDisk() {
	m.SetDiskFull(false)
	m.endDiskFault()
}

// DiskWorks reports whether the disk has no fault.
func (m *Machine) DiskWorks() bool { return !m.DiskFull() && m.diskFault.Load() == nil }

// DiskStalls reports whether StallDisk is in effect.
func (m *Machine) DiskStalls() bool {
	fault := m.diskFault.Load()
	return fault != nil && fault.stalls
}

// diskHangs reports whether a stall has lasted so long that the machine counts as lost.
func (m *Machine) diskHangs() bool {
	fault := m.diskFault.Load()
	return fault != nil && fault.stalls && time.Since(fault.since) >= disk.HangTimeout
}
