//go:build linux

package wan

import (
	"bytes"
	"context"
	"debug/elf"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"sync/atomic"
	"time"
)

// A machineClock is the wall clock of one member. Namespaces share the real one, so each process gets
// an offset instead: i2pd from libfaketime, and Onelease, which does not use libc, from shiftClock.
type machineClock struct {
	onelease *node
	file     string // read by libfaketime
	offset   atomic.Int64
}

func findFaketime() (string, error) {
	paths, _ := filepath.Glob("/usr/lib/*/faketime/libfaketimeMT.so.1") // the pattern is valid
	if len(paths) == 0 {
		return "", errors.New("no libfaketime: install it (apt-get install libfaketime)")
	}
	return paths[0], nil
}

// edgeEnv returns the environment that puts an i2pd on this clock.
func (c *machineClock) edgeEnv() []string {
	library, _ := findFaketime() // the benchmark has checked it
	return []string{"LD_PRELOAD=" + library, "FAKETIME_TIMESTAMP_FILE=" + c.file, "FAKETIME_CACHE_DURATION=1", "FAKETIME_DONT_FAKE_MONOTONIC=1", "NO_FAKE_STAT=1"}
}

// set sets the offset from the true time, in whole seconds.
func (c *machineClock) set(offset time.Duration) error {
	c.offset.Store(int64(offset))
	if err := os.WriteFile(c.file+".new", fmt.Appendf(nil, "%+d\n", offset/time.Second), 0o600); err != nil {
		return err
	}
	if err := os.Rename(c.file+".new", c.file); err != nil {
		return err
	}
	if c.onelease.Pid() == 0 {
		return nil
	}
	return c.apply()
}

// apply puts the running Onelease process on this clock.
func (c *machineClock) apply() error {
	return shiftClock(c.onelease.Pid(), time.Duration(c.offset.Load()))
}

// stamp dates each new version of a file by this clock, as the machine's kernel would, until ctx is done.
func (c *machineClock) stamp(ctx context.Context, path string) {
	var stamped time.Time
	for sleep(ctx, 100*ms) {
		info, err := os.Stat(path)
		if err != nil || info.ModTime().Equal(stamped) {
			continue
		}
		stamped = info.ModTime().Add(time.Duration(c.offset.Load()))
		_ = os.Chtimes(path, stamped, stamped) // i2pd may be replacing the file
	}
}

var vdsoMapping = regexp.MustCompile(`(?m)^([0-9a-f]+)-([0-9a-f]+) .*\[vdso\]$`)

// shiftClock adds an offset to the wall clock of one Go process. It redirects clock_gettime in that
// process's private copy of the vDSO to a few instructions in the unused end of the mapping.
func shiftClock(pid int, offset time.Duration) error {
	if runtime.GOARCH != "amd64" {
		return errors.New("shifting a process's clock needs amd64")
	}
	maps, err := os.ReadFile(fmt.Sprintf("/proc/%d/maps", pid))
	if err != nil {
		return err
	}
	bounds := vdsoMapping.FindStringSubmatch(string(maps))
	if bounds == nil {
		return fmt.Errorf("process %d has no vDSO", pid)
	}
	start, _ := strconv.ParseInt(bounds[1], 16, 64) // the pattern admits only numbers
	end, _ := strconv.ParseInt(bounds[2], 16, 64)
	memory, err := os.OpenFile(fmt.Sprintf("/proc/%d/mem", pid), os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer memory.Close()
	image := make([]byte, end-start)
	if _, err := memory.ReadAt(image, start); err != nil {
		return err
	}
	entry, err := findSymbol(image, "__vdso_clock_gettime")
	if err != nil {
		return err
	}
	code := slices.Concat(
		[]byte{0xb8, 228, 0, 0, 0}, // mov eax, SYS_clock_gettime
		[]byte{0x0f, 0x05},         // syscall
		[]byte{0x85, 0xff},         // test edi, edi: CLOCK_REALTIME is 0
		[]byte{0x75, 0x07},         // jnz to the ret
		binary.LittleEndian.AppendUint32([]byte{0x48, 0x81, 0x06}, uint32(offset/time.Second)), // add qword [rsi], seconds
		[]byte{0xc3}, // ret
	)
	const jumpSize = 5
	at := int64(len(image) - len(code))
	jump := binary.LittleEndian.AppendUint32([]byte{0xe9}, uint32(at-entry-jumpSize))
	if _, err := memory.WriteAt(code, start+at); err != nil {
		return err
	}
	_, err = memory.WriteAt(jump, start+entry)
	return err
}

// findSymbol returns the offset of a function in a shared object.
func findSymbol(image []byte, name string) (int64, error) {
	file, err := elf.NewFile(bytes.NewReader(image))
	if err != nil {
		return 0, err
	}
	symbols, err := file.DynamicSymbols()
	if err != nil {
		return 0, err
	}
	for _, symbol := range symbols {
		if symbol.Name == name {
			return int64(symbol.Value), nil
		}
	}
	return 0, fmt.Errorf("no symbol %s", name)
}
