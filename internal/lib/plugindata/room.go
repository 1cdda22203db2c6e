package plugindata

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/onelease/onelease/internal/lib/beat"
	"github.com/onelease/onelease/internal/lib/dircopy"
)

// This file makes copies give way to live data when a disk fills up.

const (
	// reserve is the space that copies must leave for live data, and for Onelease's own state. fileReserve is the same
	// in inodes.
	reserve     = 64 << 20
	fileReserve = 256
	// A copy below these sizes stays, since its deletion would lose data and gain hardly any room.
	minGain     = 1 << 20
	minFileGain = 32
	// roomInterval is the interval at which KeepRoom checks the disks.
	roomInterval = time.Second
)

// isNearlyFull reports whether copies must give way.
func (d Dir) isNearlyFull() bool {
	lacksBytes, lacksFiles := d.hasLessThan(theReserve)
	return lacksBytes || lacksFiles
}

func theReserve(_, reserve int64) int64 { return reserve }

// LacksRoom reports whether there are copies on a disk that is filling up. That is so with less than a fifth of the disk
// free, but at the earliest with 32 times the reserve, and at the latest with twice the reserve.
func (d Dir) LacksRoom() bool {
	limit := func(total, reserve int64) int64 { return min(max(total/5, 2*reserve), 32*reserve) }
	lacksBytes, lacksFiles := d.hasLessThan(limit)
	isFilling := lacksBytes || lacksFiles
	return isFilling && len(d.copies()) > 0
}

// hasLessThan reports whether the disk's free bytes or inodes are below a limit.
func (d Dir) hasLessThan(limit func(total, reserve int64) int64) (lacksBytes, lacksFiles bool) {
	free, total := dircopy.Space(string(d))
	lacksBytes = total.Bytes > 0 && free.Bytes < limit(total.Bytes, reserve)
	lacksFiles = total.Files > 0 && free.Files < limit(total.Files, fileReserve)
	return lacksBytes, lacksFiles
}

// A datedCopy is a copy that still has the name which Onelease gave it.
type datedCopy struct {
	dir  Dir
	path string
	made time.Time
}

// expendable returns the copies that may give way. The copy of a running release has no date yet.
func (d Dir) expendable() (copies []datedCopy) {
	for _, prefix := range []string{keptPrefix, displacedPrefix, exitPrefix} {
		paths := d.dated(prefix)
		if prefix == displacedPrefix && d.has(undoName) { // the release may be moving files into the newest
			paths = paths[:max(0, len(paths)-1)]
		}
		for _, path := range d.withoutNext(paths) {
			copies = append(copies, datedCopy{d, path, timeOf(path, prefix)})
		}
	}
	return copies
}

// isInTheWay reports whether the disk is nearly full, and the removal of the copy would help.
func (c datedCopy) isInTheWay() bool {
	lacksBytes, lacksFiles := c.dir.hasLessThan(theReserve)
	if lacksBytes && dircopy.Scan(c.path).Bytes >= minGain {
		return true
	}
	return lacksFiles && dircopy.Scan(c.path).Files >= minFileGain
}

// remove is like Dir.discard, but spares the partial copy of a running release.
func (c datedCopy) remove() error {
	partial := c.dir.path(partialPrefix + "-" + filepath.Base(c.path))
	if err := os.Rename(c.path, partial); err != nil {
		return err
	}
	err := dircopy.Remove(partial)
	return errors.Join(err, dircopy.Sync(string(c.dir))) // some file systems count the blocks as free only then
}

// KeepRoom removes copies from the sites' directories whenever their disk is nearly full, until ctx is canceled.
func KeepRoom(ctx context.Context, log *slog.Logger, siteDirs func() []string) {
	failed := map[string]bool{}
	for beat.Sleep(ctx, roomInterval) {
		if endBackupsOnFullDisks() {
			continue
		}
		giveWay(siteDirs(), func(path string, err error) {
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

// giveWay removes the oldest copies of all services until their disks have room, and reports each.
func giveWay(siteDirs []string, report func(path string, err error)) {
	var copies []datedCopy
	for _, siteDir := range siteDirs {
		for _, d := range allIn(siteDir) {
			if d.isNearlyFull() {
				copies = append(copies, d.expendable()...)
			}
		}
	}
	slices.SortStableFunc(copies, func(a, b datedCopy) int { return a.made.Compare(b.made) })

	for _, c := range copies {
		// A removal takes time, during which the operator may have renamed or linked the next copy.
		if c.isInTheWay() && slices.Contains(c.dir.expendable(), c) {
			report(c.path, c.remove())
		}
	}
}
