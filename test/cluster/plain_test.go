package cluster_test

import (
	"fmt"
	"time"
)

// sameDateLocked reports distinct LeaseSets that have the same date.
func (h *history) sameDateLocked() (faults []string) {
	byDate := map[int64]string{}
	for _, s := range h.observed {
		if other, known := byDate[s.published]; known && other != s.raw {
			faults = append(faults, fmt.Sprintf("two LeaseSets were published at %d", s.published))
		}
		byDate[s.published] = s.raw
	}
	tokenOf := map[int64]fencingToken{}
	for _, o := range h.offers {
		if other, known := tokenOf[o.published]; known && other != o.token {
			faults = append(faults, fmt.Sprintf("LeaseSets %v and %v have the same date %d", other, o.token, o.published))
		}
		tokenOf[o.published] = o.token
	}
	return faults
}

// rollbacksLocked reports routers, and the netDB, that reverted to an older LeaseSet.
func (h *history) rollbacksLocked() (faults []string) {
	last := map[string]int64{}
	for _, s := range h.observed {
		if s.published < last[s.location] {
			faults = append(faults, fmt.Sprintf("%s: LeaseSet dated %d follows one dated %d", s.location, s.published, last[s.location]))
		}
		last[s.location] = s.published
	}
	return faults
}

// lossGrace is how long a published LeaseSet may still list a killed router. The frontend must
// detect the loss, and a new leader may have to take over and wait for the previous leader's
// frontends.
const lossGrace = 12 * time.Second

// staleLeasesLocked reports published LeaseSets that list a lost router but were accepted after the
// grace period.
func (h *history) staleLeasesLocked() (faults []string) {
	for _, o := range h.offers {
		for _, l := range h.losses {
			if o.merged && !o.refused && o.at.After(l.at.Add(lossGrace)) && h.listsLocked(o.published, l) {
				faults = append(faults, fmt.Sprintf("%s: LeaseSet %v, accepted %v after a router was lost, still lists it",
					o.frontend, o.token, o.at.Sub(l.at).Round(time.Millisecond)))
			}
		}
	}
	return faults
}

func (h *history) listsLocked(published int64, l routerLoss) bool {
	for _, s := range h.observed {
		if s.published != published {
			continue
		}
		for _, lease := range s.leases {
			if l.ownsLease(lease) {
				return true
			}
		}
	}
	return false
}
