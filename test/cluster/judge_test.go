package cluster_test

import (
	"errors"
	"time"
)

// verifyHistory reads the leader's state one last time and checks the history against the model.
func (w *world) verifyHistory() {
	w.t.Helper()
	w.until(time.Minute, "the leader's state can be read", func() bool { return w.readIssued() == nil })
	began := time.Now()
	for _, fault := range w.history.violations() {
		w.t.Error(fault)
	}
	w.history.mu.Lock()
	defer w.history.mu.Unlock()
	w.t.Logf("checked %d offers, %d LeaseSets on routers and in the netDB, and %d operations in %v",
		len(w.history.offers), len(w.history.observed), len(w.history.ops), time.Since(began).Round(time.Millisecond))
	if len(w.history.offers) == 0 || len(w.history.observed) == 0 {
		w.t.Error("history contains no LeaseSets, so nothing was checked")
	}
}

// readIssued reads the last issued LeaseSet from the leader's state and records it in the history.
func (w *world) readIssued() error {
	leader := w.currentLeader()
	if leader == nil {
		return errNoAnswer
	}
	var a nodeState
	var err error
	w.history.recordOperation(issuedRead{}, func() any {
		if a, err = leader.queryState(true, 10*time.Second); err != nil {
			return nil
		}
		return lastIssued{fencingToken{a.Generation, a.LastTerm, a.LastSeq}, int64(a.LastPublished)}
	})
	if err == nil && a.LastSeq == 0 {
		return errors.New("leader has not issued a LeaseSet")
	}
	return err
}
