package changes

import "errors"

var (
	// ErrVanished means that the directory has been removed, moved or unmounted. The Tracker makes no further cut.
	ErrVanished = errors.New("the data directory has vanished")
	// ErrUnsettled means that the directory changed during a cut. Try again.
	ErrUnsettled = errors.New("a process that is not frozen writes to the data directory")
	// ErrWatch means that the system has refused to watch a folder.
	ErrWatch = errors.New("cannot watch for changes; raise fs.inotify.max_user_watches and fs.inotify.max_user_instances with sysctl")
)

// A Result describes a cut.
type Result struct {
	// Ops is the number of operations. Without any, the cut needs no entries.
	Ops int
	// Busiest is the name of the file with the most changed blocks, and BusiestBlocks their number.
	Busiest       string
	BusiestBlocks int
	// Missed has some of the names that only an audit has found to differ.
	Missed []string
}
