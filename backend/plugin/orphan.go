package plugin

import (
	"context"
	"fmt"
	"os"
	"strconv"

	"google.golang.org/grpc/metadata"

	"github.com/onelease/onelease/backend/healthcheck"
	"github.com/onelease/onelease/backend/plugindata"
	"github.com/onelease/onelease/backend/pluginwire"
)

// When Onelease dies, a plugin gets SIGTERM, and may save. The next Onelease waits for it. A process that cannot be
// marked for that is killed instead.

var errPausedForOrphans = healthcheck.Pause{Step: healthcheck.Restart, Text: "waiting until the process from before the crash has saved and exited"}

// A survival has the files with which a process can outlive this one.
type survival struct {
	mark *plugindata.Mark
	// readers are further read ends of the process's output. Without them, its next log line would kill it.
	readers []*os.File
}

// newSurvival prepares a process whose output is read from the pipes.
func newSurvival(dir *plugindata.Store, pipes []*os.File) (*survival, error) {
	mark, err := dir.NewMark()
	if err != nil {
		return nil, err
	}

	s := &survival{mark: mark}
	for _, pipe := range pipes {
		reader, err := reopen(pipe)
		if err != nil {
			s.release()
			return nil, err
		}
		s.readers = append(s.readers, reader)
	}
	return s, nil
}

// reopen opens a pipe again. A duplicate would share its flags, which a child makes blocking.
func reopen(pipe *os.File) (*os.File, error) {
	raw, err := pipe.SyscallConn()
	if err != nil {
		return nil, err
	}

	var path string
	if err := raw.Control(func(fd uintptr) { path = fmt.Sprint("/proc/self/fd/", fd) }); err != nil {
		return nil, err
	}
	return os.Open(path)
}

// files returns what the process inherits.
func (s *survival) files() []*os.File { return append([]*os.File{s.mark.File}, s.readers...) }

// release must be called once the process has exited, or has failed to start. s may be nil.
func (s *survival) release() {
	if s != nil {
		closeAll(s.readers)
		s.mark.Remove()
	}
}

// survivalDir returns where the instance's process is marked, or nil if it has nothing to save.
func (i *instance) survivalDir() *plugindata.Store {
	if i.s.node == nil || i.s.cfg.Dir == "" { // without a node, it only describes itself
		return nil
	}
	return i.s.store
}

// runContext returns the context for the call of Run. That announces the time which the plugin has as an orphan.
func (i *instance) runContext() context.Context {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.process.survival == nil {
		return i.ctx
	}
	limit := strconv.FormatInt(i.s.cfg.DrainLimit.Milliseconds(), 10)
	return metadata.AppendToOutgoingContext(i.ctx, pluginwire.OrphanLimitKey, limit)
}

// awaitOrphans waits for the processes that an earlier Onelease has left.
func (s *Supervisor) awaitOrphans() error {
	dir := s.store
	if !dir.HasOrphans() {
		return nil
	}

	defer s.beginPause(errPausedForOrphans)()
	return dir.AwaitOrphans(s.serveCtx, s.cfg.DrainLimit+s.timing.saveGrace, s.log)
}
