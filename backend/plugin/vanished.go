package plugin

import (
	"github.com/onelease/onelease/backend/plugindata"
)

// A plugin does not start if its data has vanished while it was stopped. Only a process that has had visitors changes
// the record of that data, since the files of any other may yet be restored.

// checkData returns a plugindata.ErrVanished if next would start without the plugin's data. plan may be nil.
func (s *Supervisor) checkData(next *spec, plan *plugindata.Plan) error {
	if next.unmanagedData {
		return nil
	}
	if i := s.running(); i != nil { // it may just have deleted its files
		i.recordData()
	}

	if plan != nil && plan.From != "" { // the copy replaces the state directory
		return s.inventory(next).CheckNamed()
	}
	return s.inventory(next).Check()
}

// recordData records where a process has files, unless it has exited.
func (i *instance) recordData() {
	i.s.watchMu.Lock()
	defer i.s.watchMu.Unlock()

	i.mu.Lock()
	hasExited := i.hasExited
	i.mu.Unlock()
	if !hasExited {
		_ = i.recordDataLocked() // the next call tries again
	}
}

// recordDataAtExit records where a process has left files.
func (i *instance) recordDataAtExit() {
	i.s.watchMu.Lock()
	defer i.s.watchMu.Unlock()

	if err := i.recordDataLocked(); err != nil {
		i.log.Warn("cannot record where the plugin has data", "err", err)
	}
}

func (i *instance) recordDataLocked() error {
	if i.s.data() != i.s.store {
		return i.s.store.ForgetData()
	}
	return i.s.watch.Update(i.s.scopeOf(i.spec))
}
