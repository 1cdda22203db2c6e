package roster

import (
	"time"

	"github.com/onelease/onelease/cluster/controlpb"
)

// maxClockLead is how far in the future a backup may be dated. A later date is from a wrong clock, and would hide all
// backups before it.
const maxClockLead = 5 * time.Minute

// IsPlausible reports whether a backup can have begun at t.
func IsPlausible(t, now time.Time) bool { return t.Sub(now) <= maxClockLead }

// LastBackup returns controlpb.Data.BackupUnix. Each backend stores the result, so it outlasts the one that has made the
// backup.
func LastBackup(s *controlpb.Status, now time.Time) (unix *int64) {
	for _, b := range s.GetBackends() {
		placement := b.GetHealth().GetPlacement()
		if placement == nil || placement.BackupUnix == nil || !IsPlausible(time.Unix(placement.GetBackupUnix(), 0), now) {
			continue
		}
		if unix == nil || placement.GetBackupUnix() > *unix {
			unix = new(placement.GetBackupUnix())
		}
	}
	return unix
}

// ReplicaCount is the number of machines with which replicate-data survives the loss of one.
const ReplicaCount = 3

// MayHaveOnlyCopy reports whether the removal of a backend could give up data that no other has. data may be nil.
func MayHaveOnlyCopy(data *controlpb.Data, backend string) bool {
	if data == nil {
		return false
	}

	switch data.GetState() {
	case controlpb.Data_STATE_UNSETTLED:
		return true
	case controlpb.Data_STATE_UNHELD:
		return !hasMajorityWithout(data.GetCopies(), backend)
	}
	return data.GetChosen() == backend
}

// hasMajorityWithout reports whether two other voters of a group are connected. One of those has each confirmed write.
func hasMajorityWithout(copies []*controlpb.DataCopy, backend string) bool {
	count := 0
	for _, c := range copies {
		if c.GetVoter() && c.GetBackend() != backend {
			count++
		}
	}
	return count > ReplicaCount/2
}
