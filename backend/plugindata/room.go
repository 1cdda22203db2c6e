package plugindata

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/onelease/onelease/internal/beat"
	"github.com/onelease/onelease/internal/dircopy"
)

// This file makes copies give way to live data when a disk fills up.

const (
	// reserve is the space that copies must leave for live data, and for Onelease's own state. fileReserve is the same
	// in inodes.
	reserve     = dircopy.ReserveBytes
	fileReserve = dircopy.ReserveFiles
	// A copy below these sizes stays, since its deletion would lose data and gain hardly any room.
	minGain     = 1 << 20
	minFileGain = 32
	// A copy fills its disk if it takes a twentieth of the space in use. Smaller ones do if they take a quarter together.
	singleDivisor = 20
	jointDivisor  = 4
	// roomInterval is the interval at which KeepRoom checks the disks.
	roomInterval = time.Second
)

// isNearlyFull reports whether copies must give way.
func (d *Store) isNearlyFull() bool {
	lacksBytes, lacksFiles := d.hasLessThan(theReserve)
	return lacksBytes || lacksFiles
}

func theReserve(_, reserve int64) int64 { return reserve }

// LacksRoom reports whether there are copies on a disk that is filling up. That is so with less than a fifth of the disk
// free, but at the earliest with 32 times the reserve, and at the latest with twice the reserve.
func (d *Store) LacksRoom() bool {
	limit := func(total, reserve int64) int64 { return min(max(total/5, 2*reserve), 32*reserve) }
	lacksBytes, lacksFiles := d.hasLessThan(limit)
	isFilling := lacksBytes || lacksFiles
	return isFilling && len(d.copies()) > 0
}

// CheckHeadroom returns an error if the copy for a backup or a release would not fit once the data has grown by a
// quarter. It reads the data's directories.
func (d *Store) CheckHeadroom(scope Scope) error {
	p, _ := d.measure(scope) // the command that meets another obstacle names it
	free, isKnown := dircopy.Free(d.dir)
	if p == nil || !isKnown || free >= p.Bytes+p.Bytes/4+backupReserve {
		return nil
	}

	const format = "a backup or a release needs %d MiB for a copy of the data, and the disk of %s has only %d MiB free: make room"
	return fmt.Errorf(format, (p.Bytes+backupReserve)>>20, d.dir, free>>20)
}

// hasLessThan reports whether the disk's free bytes or inodes are below a limit.
func (d *Store) hasLessThan(limit func(total, reserve int64) int64) (lacksBytes, lacksFiles bool) {
	free, total := dircopy.Space(d.dir)
	lacksBytes = total.Bytes > 0 && free.Bytes < limit(total.Bytes, reserve)
	lacksFiles = total.Files > 0 && free.Files < limit(total.Files, fileReserve)
	return lacksBytes, lacksFiles
}

// A datedCopy is a copy that still has the name which Onelease gave it.
type datedCopy struct {
	dir  *Store
	path string
	made time.Time
}

// expendable returns the copies that may give way. The copy of a running release has no date yet. Exit copies
// and unmerged ones may have writes that no other directory ever had.
func (d *Store) expendable() (copies []datedCopy) {
	for _, prefix := range []string{keptPrefix, displacedPrefix, outdatedPrefix} {
		paths := d.dated(prefix)
		if prefix == displacedPrefix && d.has(undoName) { // the release may be moving files into the newest
			paths = paths[:max(0, len(paths)-1)]
		}
		for _, path := range d.withoutWanted(paths) {
			copies = append(copies, datedCopy{d, path, timeOf(path, prefix)})
		}
	}
	return copies
}

// isInTheWay reports whether the disk is nearly full, the removal of the copy would help, and the blamed size is at
// least 1/divisor of what is in use.
func (c datedCopy) isInTheWay(own, blamed dircopy.Size, divisor int64) bool {
	lacksBytes, lacksFiles := c.dir.hasLessThan(theReserve)
	free, total := dircopy.Space(c.dir.dir)
	fillsBytes := own.Bytes >= minGain && blamed.Bytes*divisor >= total.Bytes-free.Bytes
	fillsFiles := own.Files >= minFileGain && blamed.Files*divisor >= total.Files-free.Files
	return (lacksBytes && fillsBytes) || (lacksFiles && fillsFiles)
}

// remove is like Store.discard, but spares the partial copy of a running release.
func (c datedCopy) remove() error {
	partial := c.dir.path(partialPrefix + "-" + filepath.Base(c.path))
	if err := os.Rename(c.path, partial); err != nil {
		return err
	}
	err := dircopy.Remove(partial)
	return errors.Join(err, dircopy.Sync(c.dir.dir)) // some file systems count the blocks as free only then
}

// KeepRoom removes copies from the sites' directories whenever they fill their disk, until ctx is canceled.
func KeepRoom(ctx context.Context, log *slog.Logger, siteDirs func() []string) {
	failed := map[string]bool{}
	scans := scannedCopies{}
	for beat.Sleep(ctx, roomInterval) {
		if endBackupsOnFullDisks() {
			continue
		}
		scans.giveWay(siteDirs(), func(path string, err error) {
			switch {
			case err == nil:
				log.Warn("copy of a plugin's data deleted because the disk is nearly full", "dir", path)
			case !failed[path]:
				failed[path] = true
				log.Error("cannot delete all of a copy of a plugin's data; the disk is nearly full", "dir", path, "err", err)
			}
		})
	}
}

// scannedCopies has the expendable copies on nearly full disks. Each is scanned once, since a disk can stay full for days.
type scannedCopies map[datedCopy]dircopy.Tree

// update brings s up to date, and returns its copies, the oldest first.
func (s scannedCopies) update(siteDirs []string) (copies []datedCopy) {
	for _, siteDir := range siteDirs {
		for _, d := range AllIn(siteDir) {
			if d.isNearlyFull() {
				copies = append(copies, d.expendable()...)
			}
		}
	}
	slices.SortStableFunc(copies, func(a, b datedCopy) int { return a.made.Compare(b.made) })

	maps.DeleteFunc(s, func(c datedCopy, _ dircopy.Tree) bool { return !slices.Contains(copies, c) })
	for _, c := range copies {
		if _, isScanned := s[c]; !isScanned {
			s[c] = dircopy.Scan(c.path)
		}
	}
	return copies
}

// sizeOn returns the size of all copies on a device.
func (s scannedCopies) sizeOn(device uint64) (sum dircopy.Size) {
	for _, tree := range s {
		if tree.Device == device {
			sum.Bytes += tree.Bytes
			sum.Files += tree.Files
		}
	}
	return sum
}

// next returns the index of the copy that must give way next, or -1. One that fills its disk alone goes before
// older, smaller ones.
func (s scannedCopies) next(copies []datedCopy) int {
	fillsAlone := func(c datedCopy) bool { return c.isInTheWay(s[c].Size, s[c].Size, singleDivisor) }
	if i := slices.IndexFunc(copies, fillsAlone); i >= 0 {
		return i
	}

	fillsJointly := func(c datedCopy) bool { return c.isInTheWay(s[c].Size, s.sizeOn(s[c].Device), jointDivisor) }
	return slices.IndexFunc(copies, fillsJointly)
}

// giveWay removes copies of all services for as long as they fill their disks, and reports each.
func (s scannedCopies) giveWay(siteDirs []string, report func(path string, err error)) {
	copies := s.update(siteDirs)
	for i := s.next(copies); i >= 0; i = s.next(copies) {
		c := copies[i]
		copies = slices.Delete(copies, i, i+1)
		delete(s, c)

		// A removal takes time, during which the operator may have renamed or linked the next copy.
		if slices.Contains(c.dir.expendable(), c) {
			report(c.path, c.remove())
		}
	}
}
