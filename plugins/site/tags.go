package site

import (
	"crypto/sha256"
	"encoding/base64"
	"io"
	"io/fs"
	"os"
	"sync"
	"time"
)

// maxTags is the number of files whose tags are cached. When it is reached, the cache is cleared.
const maxTags = 4096

// tags caches each file's content hash and content type, by file name.
type tags struct {
	mu    sync.Mutex
	known map[string]*tag
}

// A tag holds the content hash and content type of one version of a file.
type tag struct {
	info     fs.FileInfo
	once     sync.Once
	hash     string // the content hash, for ETag
	mimeType string // the content type
	err      error
}

// get returns the tag of the open file f with the given name. It reads f only if the file was
// replaced or changed since the last call.
func (t *tags) get(name string, f io.ReaderAt, info fs.FileInfo) (*tag, error) {
	entry := t.entry(name, info)
	entry.once.Do(func() {
		hash := sha256.New()
		_, entry.err = io.Copy(hash, io.NewSectionReader(f, 0, info.Size()))
		entry.hash = base64.RawURLEncoding.EncodeToString(hash.Sum(nil)[:16])
		entry.mimeType = contentType(name, f, info.Size())
	})
	if entry.err != nil {
		t.forget(name)
	}
	return entry, entry.err
}

func (t *tags) entry(name string, info fs.FileInfo) *tag {
	t.mu.Lock()
	defer t.mu.Unlock()
	if e := t.known[name]; e != nil && isSameVersion(e.info, info) {
		return e
	}

	e := &tag{info: info}
	if !hasSettled(info) {
		return e
	}
	if len(t.known) >= maxTags {
		clear(t.known)
	}
	t.known[name] = e
	return e
}

// isSameVersion reports whether a file is unchanged. Its size and modification time do not show that: "cp -p" of a
// reproducible build keeps both.
func isSameVersion(a, b fs.FileInfo) bool {
	looksSame := os.SameFile(a, b) && a.Size() == b.Size() && a.ModTime().Equal(b.ModTime())
	return looksSame && changeTime(a).Equal(changeTime(b))
}

// hasSettled reports whether a further change would give a file another change time. That advances only with the
// kernel's tick, and on some file systems in whole seconds.
func hasSettled(info fs.FileInfo) bool {
	changed := changeTime(info)
	tick := 20 * time.Millisecond
	if changed.Nanosecond() == 0 {
		tick = 2 * time.Second
	}
	return time.Since(changed).Abs() > tick
}

func (t *tags) forget(name string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.known, name)
}
