package serviceset

import (
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/onelease/onelease/backend/fence"
	"github.com/onelease/onelease/backend/plugindata"
	"github.com/onelease/onelease/cluster/reloadpb"
	"github.com/onelease/onelease/cluster/roster"
	"github.com/onelease/onelease/monitor/admin"
)

// This file keeps track of how old the site's last backup is, and the files that this machine has without using them.
//
// A machine records the backups that its commands have completed, and reports the latest to the leader. Every machine
// stores the latest that any reports, so the time outlasts a move, and the loss of a machine.

// ages is that part of a Set.
type ages struct {
	recordMu     sync.Mutex                     // held while the plugindata.BackupTimes are changed
	live         atomic.Pointer[fence.LiveCopy] // the last that a leader has reported; nil before
	writtenUnix  atomic.Int64                   // as in controlpb.Placement
	failedBackup atomic.Pointer[failedBackup]   // the last one, or nil
}

type failedBackup struct {
	at   time.Time
	text string
}

// RecordBackup notes that a command has stored a complete backup, which began at the given time. That has the data of
// one service, or with isWhole all that the site has.
func (set *Set) RecordBackup(service string, began time.Time, isWhole bool) error {
	if set.config.Dir == "" {
		return errors.New("the process has no directory")
	}
	set.ages.recordMu.Lock()
	defer set.ages.recordMu.Unlock()

	times := plugindata.ReadBackupTimes(set.config.Dir)
	saved := began
	if !isWhole {
		if times.Services == nil {
			times.Services = map[string]time.Time{}
		}
		times.Services[service] = began

		for _, u := range set.managed() {
			if u.hasData() && times.Services[u.Name].Before(saved) {
				saved = times.Services[u.Name]
			}
		}
	}

	if saved.After(set.lastBackup()) {
		times.Site = saved
	}
	return times.Write(set.config.Dir)
}

// lastBackup returns plugindata.BackupTimes.Site, unless that is from a clock that was wrong.
func (set *Set) lastBackup() time.Time {
	last := plugindata.ReadBackupTimes(set.config.Dir).Site
	if !roster.IsPlausible(last, time.Now()) {
		return time.Time{}
	}
	return last
}

// backupUnix returns controlpb.Placement.BackupUnix.
func (set *Set) backupUnix() *int64 {
	if set.linked {
		return nil
	}
	return new(unixOf(set.lastBackup()))
}

func unixOf(t time.Time) int64 {
	if t.IsZero() {
		return 0
	}
	return t.Unix()
}

// followAges stores a later backup of another machine, and adds this one's times to a report.
func (set *Set) followAges(live fence.LiveCopy, report *fence.DataReport) {
	if live.Place != fence.Unknown {
		if last := set.ages.live.Swap(&live); last == nil || last.Place != live.Place {
			go set.surveyUnusedFiles() // it may take long
		}
	}

	set.ages.recordMu.Lock()
	if live.LastBackup.After(set.lastBackup()) && set.config.Dir != "" {
		times := plugindata.ReadBackupTimes(set.config.Dir)
		times.Site = live.LastBackup
		_ = times.Write(set.config.Dir) // the next call tries again
	}
	set.ages.recordMu.Unlock()

	report.BackupUnix = set.backupUnix()
	report.WrittenUnix = set.ages.writtenUnix.Load()
}

// lastWrite returns when the files of the managed services were last changed, or zero if there are none.
func (set *Set) lastWrite() time.Time {
	var places []string
	for _, u := range set.managed() {
		places = append(places, u.inventory().Places()...)
	}
	return plugindata.LastWrite(places...)
}

// surveyUnusedFiles dates this machine's files, if they are not the live copy.
func (set *Set) surveyUnusedFiles() {
	var written time.Time
	if live := set.ages.live.Load(); live != nil && live.HasData && live.Place != fence.Here {
		written = set.lastWrite()
	}
	set.ages.writtenUnix.Store(unixOf(written))
}

// date carries out the order reload.Date.
func (set *Set) date() *reloadpb.Result {
	agent := set.replicator.agent
	isRestored := func(u *unit) bool { return agent != nil && agent.IsRestored(u.Name) }
	return &reloadpb.Result{WrittenUnix: new(unixOf(set.lastWrite())), Restored: slices.ContainsFunc(set.managed(), isRestored)}
}

// watchBackups adds what this machine knows of the site's data to a Snapshot, if there is any.
func (set *Set) watchBackups(s *admin.Snapshot) {
	if failure := set.ages.failedBackup.Load(); failure != nil {
		s.Note(failure.at, admin.Warn, failure.text)
	}
	if len(set.managed()) == 0 {
		return
	}

	data := admin.LocalData{NeedsPermit: set.guard.informed != nil, BackupUnix: set.backupUnix()}
	live := set.ages.live.Load()
	switch {
	case live == nil:
		data.IsHere = set.HasLiveData()
		data.IsReplicated = set.replicator.hasCopy()
		if !data.IsHere && !set.isNotLive() {
			return
		}
	case !live.HasData:
		return
	case live.Place == fence.Here, live.Place == fence.Elsewhere:
		data.Chosen = live.Chosen
		data.IsReplicated = isGrouped(*live)
	}

	if agent := set.replicator.agent; agent != nil {
		data.ReplicaUnix = unixOf(agent.LastWrite())
	}

	s.SetData(data)
}
