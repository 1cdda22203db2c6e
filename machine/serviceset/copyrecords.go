package serviceset

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/onelease/onelease/backend/fence"
	"github.com/onelease/onelease/backend/plugindata"
	"github.com/onelease/onelease/internal/atomicfile"
	"github.com/onelease/onelease/internal/userfile"
)

// This file carries a dataGuard's decisions over a restart. Each service has a plugindata.Record, and the site's directory
// has two files. A write that fails is repeated by the next Follow, and the check of the disk reports it.
const (
	// notLiveFile means that the services' files are not the site's data.
	notLiveFile = "not-live"
	// liveFile has a line for each service whose state directory is the live copy, even if it has no files at the moment.
	liveFile = "live-services"
)

func (set *Set) path(name string) string { return filepath.Join(set.config.Dir, name) }

func (set *Set) isNotLive() bool {
	return set.config.Dir != "" && userfile.Exists(set.path(notLiveFile))
}

// recordedLive returns the lines of liveFile.
func (set *Set) recordedLive() []string {
	lines, _ := os.ReadFile(set.path(liveFile)) // most sites have none
	return strings.Fields(string(lines))
}

// load reads the site's two files.
func (g *dataGuard) load() {
	g.isMarked = g.set.isNotLive()
	g.live = g.set.recordedLive()
}

// mark creates or removes notLiveFile.
func (g *dataGuard) mark(wanted bool) {
	switch {
	case wanted == g.isMarked:
	case wanted:
		g.isMarked = atomicfile.Replace(g.set.path(notLiveFile), nil, 0o600) == nil
	default:
		g.isMarked = os.RemoveAll(g.set.path(notLiveFile)) != nil
	}
}

// record replaces the lines of liveFile. After a failure, they hold until the process exits.
func (g *dataGuard) record(names []string) {
	switch {
	case slices.Equal(names, g.live):
	case len(names) == 0:
		_ = os.RemoveAll(g.set.path(liveFile))
	default:
		_ = atomicfile.Replace(g.set.path(liveFile), []byte(strings.Join(names, "\n")+"\n"), 0o600)
	}
	g.live = names
}

// listed returns the managed services in liveFile.
func (g *dataGuard) listed() []*unit {
	return slices.DeleteFunc(g.set.managed(), func(u *unit) bool { return !slices.Contains(g.live, u.Name) })
}

// shownCopy returns the number of the copy that the directory has whole, or 0. A removed service can still show the
// wanted one.
func (g *dataGuard) shownCopy(wanted uint64) uint64 {
	var id uint64
	for _, store := range plugindata.AllIn(g.set.config.Dir) {
		recorded := store.Record().Copy
		if recorded != 0 && recorded == wanted {
			id = recorded
			break
		}
		if id == 0 && g.set.usesDir(store.Name()) {
			id = recorded
		}
	}

	if slices.ContainsFunc(g.listed(), func(u *unit) bool { return u.store().Record().Copy != id }) {
		return 0
	}
	return id
}

// hasLostFolder reports whether the whole directory of a service in liveFile is gone.
func (g *dataGuard) hasLostFolder() bool {
	return slices.ContainsFunc(g.listed(), func(u *unit) bool {
		return u.store().Record().Copy == 0 && !u.store().HasServed() && !hasState(u.store())
	})
}

// showsLiveCopy reports whether the chosen machine has the files for which it was chosen.
func (g *dataGuard) showsLiveCopy(report *fence.DataReport, live fence.LiveCopy) bool {
	switch {
	case live.Copy != 0:
		return report.Copy == live.Copy
	case g.isMarked: // a command has chosen it with the files that it has
		return true
	case g.hasLostFolder():
		return false
	}
	return report.HasData || report.Copy != 0 || slices.ContainsFunc(g.set.unusedStores(), hasState)
}

// noteIntact marks the services that still have their part of a live copy which is lost as a whole. A restore of the site
// leaves them as they are.
func (g *dataGuard) noteIntact(live fence.LiveCopy) {
	for _, u := range g.set.managed() {
		isPart := u.store().Record().Copy == live.Copy
		if live.Copy == 0 {
			isPart = slices.Contains(g.live, u.Name) && hasState(u.store())
		}
		isChosen := live.Place == fence.Here || live.WasChosen
		u.isIntact.Store(isChosen && isPart && u.inventory().Check() == nil)
	}
}

// stamp records that the managed services' files are the copy with a number, and reports whether it has succeeded.
func (g *dataGuard) stamp(id uint64) (ok bool) {
	ok = true
	for _, u := range g.set.managed() {
		err := u.store().UpdateRecord(func(r *plugindata.Record) {
			*r = plugindata.Record{Copy: id, HadNamedData: r.HadNamedData, FirstFile: r.FirstFile}
		})
		ok = ok && err == nil
	}
	return ok
}

// stampFirstData gives data that has no number one, so that the leader records it together with its choice.
func (g *dataGuard) stampFirstData(report *fence.DataReport) {
	hasNumber := func(u *unit) bool { return u.store().Record().Copy != 0 }
	if !report.HasData || report.Copy != 0 || report.IsMissing || g.isMarked {
		return
	}
	if slices.ContainsFunc(g.set.managed(), hasNumber) || g.hasLostFolder() {
		return
	}

	if id := plugindata.NewCopyID(); g.stamp(id) {
		report.Copy = id
	}
}

// noteNamedData reports whether the live copy has data at a named path. A plugin may delete its file for a while, so only
// the loss of its permission to write there ends that.
func (u *unit) noteNamedData() (hasData bool) {
	inventory := u.inventory()
	_ = u.store().UpdateRecord(func(r *plugindata.Record) {
		hasData = len(inventory.Named()) > 0 || (r.HadNamedData && len(inventory.Savable()) > 0)
		r.HadNamedData = hasData
	})
	return hasData
}

// forgetCopy removes the records that no choice refers to any more.
func (g *dataGuard) forgetCopy() {
	for _, store := range plugindata.AllIn(g.set.config.Dir) {
		isManaged := slices.ContainsFunc(g.set.managed(), func(u *unit) bool { return u.store() == store })
		isGivenUp := !store.Record().GivenUp.IsZero()
		returnsToUse := isGivenUp && g.set.usesDir(store.Name())
		if returnsToUse || (!isManaged && !isGivenUp) {
			_ = store.SetRecord(plugindata.Record{})
		}
	}
}

// recordGivenUp records when the site has ceased to use each service's files, and whether they have all been carried to
// the chosen machine. hasStopped means that the plugins have exited.
func (g *dataGuard) recordGivenUp(live fence.LiveCopy, hasStopped bool) {
	for _, u := range g.set.managed() {
		// Many plugins save at each stop, also if no visitor has reached them.
		hasNoWrites := hasStopped && u.isFresh.Swap(false) && !u.hasHadVisitors()

		_ = u.store().AllowDeletion()
		_ = u.store().UpdateRecord(func(r *plugindata.Record) {
			// Release 0.13 records no move, and may have been stopped before it noticed the end of its drain.
			wasDrained := r.Copy == 0 && live.IsDrained && slices.Contains(g.live, u.Name)
			wasInUse := (!g.isMarked || r.Copy != 0) && !wasDrained
			if r.GivenUp.IsZero() && (wasInUse || len(u.inventory().Named()) > 0) { // no move has carried a named file
				r.GivenUp = time.Now()
				r.IsUnmerged = r.CarriedTo == "" || r.CarriedTo != live.Chosen
				r.FirstFile = ""
			}
			if hasNoWrites {
				r.IsUnmerged = false
			}
		})
	}
}

// hasHadVisitors reports whether a stream or a datagram has reached the plugin since Onelease's start.
func (u *unit) hasHadVisitors() bool {
	if u.plugin == nil { // a linked program gets its directory only once it is chosen
		return false
	}
	traffic := u.plugin.Stats().Traffic
	return traffic.Streams+traffic.PacketsIn > 0
}

// presumeUnmerged is called before a move replaces u's files. Nothing shows that they have been carried if they have no
// record, as when the operator has copied them, or release 0.13 has given them up.
func (u *unit) presumeUnmerged() error {
	givenUp := time.Now()
	if mark, err := os.Stat(u.set.path(notLiveFile)); err == nil {
		givenUp = mark.ModTime()
	}

	return u.store().UpdateRecord(func(r *plugindata.Record) {
		if r.GivenUp.IsZero() {
			r.GivenUp = givenUp
			r.IsUnmerged = true
		}
	})
}
