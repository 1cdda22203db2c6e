package plugin

import (
	"errors"
)

// A plugin may keep its data in memory, and save it only when it stops. It therefore overlaps with its successor only
// once a stop has left its directory empty. A later version may begin to save like that, without asking for the
// directory, so the files that an overlapping process leaves are kept in a copy.

// noteWhatIsLeft records what the exit of a process with visitors has shown. One that had no chance to save, or has
// failed to, shows nothing by an empty directory.
func (i *instance) noteWhatIsLeft() {
	dir := i.s.store
	wasStopped := i.isStopReported.Load() && !errors.Is(i.err, errStopped)

	var err error
	switch {
	case i.usesDirectory.Load(), i.s.inventory(i.spec).HasState():
		err = dir.SetStoppedEmpty(false)
	case wasStopped && !i.mayHaveLostWrites():
		err = dir.SetStoppedEmpty(true)
	}
	if err != nil {
		i.log.Warn("cannot record what the plugin has saved at its exit", "err", err)
	}
}

// noteUsesDirectory makes the plugin count as having data until this process has exited.
func (i *instance) noteUsesDirectory() {
	if !i.usesDirectory.Swap(true) {
		i.atExit(i.s.store.Use())
	}
}

// drainBeside drains an instance while another one uses its directory.
func (i *instance) drainBeside() {
	i.keepFilesAtExit()
	i.drain(i.s.cfg.DrainLimit)
}

// keepFilesAtExit copies the files that the process leaves, before another process overwrites them.
func (i *instance) keepFilesAtExit() {
	dir := i.s.data()
	if dir.Dir() == "" || i.keepsFiles.Swap(true) {
		return
	}
	exited := dir.ExpectExit()
	i.atExit(func() {
		switch path, err := exited(); {
		case err != nil:
			i.log.Error("cannot keep the files of a replaced process", "pid", i.pid(), "err", err)
		case path != "":
			i.log.Warn("files of a replaced process kept; the running one may not have read them", "pid", i.pid(), "dir", path)
		}
	})
}

// atExit calls f once the process has exited, and before i.done is closed. If it is too late for that, it calls f
// immediately.
func (i *instance) atExit(f func()) {
	i.mu.Lock()
	hasExited := i.hasExited
	if !hasExited {
		i.exitFuncs = append(i.exitFuncs, f)
	}
	i.mu.Unlock()
	if hasExited {
		f()
	}
}

// markDone calls the functions of atExit, and closes i.done.
func (i *instance) markDone() {
	i.mu.Lock()
	i.hasExited = true
	funcs := i.exitFuncs
	i.mu.Unlock()
	for _, f := range funcs {
		f()
	}
	close(i.done)
}
