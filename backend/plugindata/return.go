package plugindata

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/onelease/onelease/internal/dircopy"
	"github.com/onelease/onelease/internal/userfile"
)

// A Return makes a Store's next release start from other data. It exists only in memory, so it never outlasts the command
// that has asked for it.
//
//	ReturnToCopy or ReturnToArchive --> Plan --> Begin --> Commit, which closes Done --> Close
type Return struct {
	dir     *Store
	name    string
	isReady atomic.Bool // the next release must use it
	isBegun atomic.Bool
	done    chan struct{}

	mu       sync.Mutex // held while the copy is read
	isClosed bool
}

var errReturnClosed = errors.New("the restore was canceled")

func (d *Store) beginReturn(name string) (*Return, error) {
	r := &Return{dir: d, name: name, done: make(chan struct{})}
	if !d.returning.CompareAndSwap(nil, r) {
		return nil, errors.New("another restore of its data is in progress: try again when it has finished")
	}
	return r, nil
}

// ReturnToCopy returns to one of the copies beside the data, given its path or its name. The caller must Close the result.
func (d *Store) ReturnToCopy(copy string) (*Return, error) {
	copies := d.copies()
	at := slices.IndexFunc(copies, func(path string) bool { return copy == filepath.Base(path) || userfile.Same(path, copy) })
	if at < 0 {
		return nil, fmt.Errorf("%.200q is none of the plugin's copies, which onelease status lists; to restore another directory, pipe it in: tar -c -C DIR . | onelease plugin restore NAME -", copy)
	}

	r, err := d.beginReturn(filepath.Base(copies[at]))
	if err == nil {
		r.isReady.Store(true)
	}
	return r, err
}

// ReturnToArchive unpacks what a Backup has written beside the data, and returns to that. The caller must Close the result.
func (d *Store) ReturnToArchive(ctx context.Context, archive io.Reader) (*Return, error) {
	r, err := d.beginReturn(filepath.Base(d.newPath(stagedPrefix)))
	if err != nil {
		return nil, err
	}

	d.removeStaged() // a crash may have left one
	err = os.MkdirAll(d.dir, 0o700)
	if err == nil {
		err = d.unpack(ctx, d.path(r.name), archive)
	}
	if err != nil {
		r.Close()
		return nil, err
	}
	r.isReady.Store(true)
	return r, nil
}

func (d *Store) unpack(ctx context.Context, to string, archive io.Reader) error {
	sparing := &sparingReader{Reader: archive, dir: d.dir}
	err := d.readSealed(sparing, func(content io.Reader) error { return dircopy.Unpack(ctx, to, content) })
	if sparing.isFull {
		return errNearlyFull(d.dir)
	}
	return err
}

// A sparingReader fails before copies in a directory would give way to what it delivers.
type sparingReader struct {
	io.Reader
	dir    string
	isFull bool
}

func (r *sparingReader) Read(p []byte) (int, error) {
	if free, known := dircopy.Free(r.dir); known && free < backupReserve {
		r.isFull = true
		return 0, errNearlyFull(r.dir)
	}
	return r.Reader.Read(p)
}

func (d *Store) removeStaged() {
	for _, path := range d.list(stagedPrefix) {
		_ = dircopy.Remove(path) // the next restore tries again
	}
}

// Done is closed once a release on the other data has been committed.
func (r *Return) Done() <-chan struct{} { return r.done }

// Close ends the Return, and removes an unpacked archive. A release that has already read the copy continues.
func (r *Return) Close() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.isClosed {
		return
	}
	r.isClosed = true
	r.isReady.Store(false)
	if strings.HasPrefix(r.name, stagedPrefix) {
		r.dir.removeStaged()
	}
	r.dir.returning.CompareAndSwap(r, nil)
}

// Apply is a release without a process, for a service that does not run. It keeps a copy of the data that it replaces.
func (r *Return) Apply(ctx context.Context, scope Scope) error {
	d := r.dir
	if _, err := d.Restore(); err != nil {
		return err
	}
	p, err := d.Plan(scope)
	if err == nil {
		_, err = p.MakeRoom()
	}
	if err == nil {
		err = p.Begin(ctx, nil)
	}
	if err == nil {
		err = d.Commit("")
	}
	if err != nil {
		_, restoreErr := d.Restore()
		return errors.Join(err, restoreErr)
	}
	_, err = d.Keep()
	return errors.Join(err, d.SetRecord(Record{}), d.ForgetData()) // the next start records what the plugin has now
}

// pendingReturn returns the Return that the next release must use, or nil.
func (d *Store) pendingReturn() *Return {
	if r := d.returning.Load(); r != nil && r.isReady.Load() {
		return r
	}
	return nil
}

// IsReturning reports whether the next release starts from other data.
func (d *Store) IsReturning() bool { return d.pendingReturn() != nil }

// use calls read, unless r is closed. Close waits meanwhile, since a vanishing copy would look like one without files.
func (r *Return) use(read func() error) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.isClosed {
		return errReturnClosed
	}
	r.isBegun.Store(true)
	return read()
}

// finishReturn is the part of Commit that concerns a Return. One that came after the release had begun awaits the next.
func (d *Store) finishReturn() {
	if r := d.pendingReturn(); r != nil && r.isBegun.Load() && r.isReady.Swap(false) {
		_ = os.Remove(d.path(nextName)) // the operator has chosen again; the status names a link that stays
		close(r.done)
	}
}

// linkedCopy returns the copy that a link data.next names, or "". Up to release 0.12 that asked for a Return. Only the
// last element of its target counts.
func (d *Store) linkedCopy() string {
	target, err := os.Readlink(d.path(nextName))
	if err != nil || d.dir == "" {
		return ""
	}
	return d.path(filepath.Base(target))
}

// CheckNoLink fails if a link data.next still asks for other data. A release that ignored it would serve the data that
// the operator wants to leave. A Return overrides the link.
func (d *Store) CheckNoLink() error {
	if d.linkedCopy() == "" || d.IsReturning() {
		return nil
	}
	return fmt.Errorf(`the link %s no longer selects data: to return to that copy, run "onelease plugin restore %s %s"; otherwise remove the link`,
		d.path(nextName), d.serviceName(), userfile.Quote(d.linkedCopy()))
}

// serviceName returns the service as commands name it.
func (d *Store) serviceName() string {
	name := d.Name()
	if site := filepath.Dir(filepath.Dir(d.dir)); filepath.Base(filepath.Dir(site)) == "sites" {
		return filepath.Base(site) + "/" + name
	}
	return name
}

// withoutWanted omits the copies to which the operator wants to return.
func (d *Store) withoutWanted(paths []string) []string {
	wanted := []string{d.linkedCopy(), d.path(nextName)}
	if r := d.pendingReturn(); r != nil {
		wanted = append(wanted, d.path(r.name))
	}
	return slices.DeleteFunc(paths, func(path string) bool {
		return slices.ContainsFunc(wanted, func(other string) bool { return userfile.Same(path, other) })
	})
}
