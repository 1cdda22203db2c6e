package plugindata

import (
	"bufio"
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"

	"github.com/onelease/onelease/internal/atomicfile"
	"github.com/onelease/onelease/internal/dircopy"
	"github.com/onelease/onelease/internal/plaintext"
	"github.com/onelease/onelease/internal/quantity"
	"github.com/onelease/onelease/internal/tarstream"
	"github.com/onelease/onelease/internal/userfile"
)

const (
	// backupStep is the number of bytes that a Backup writes between checks of the disk, and that it frees at a time.
	backupStep = 1 << 20
	// backupReserve keeps a Backup clear of the reserve, below which copies would give way.
	backupReserve = reserve + 4*backupStep
	// maxRemarks is the number of gaps that a Backup names, and that of its warnings about files.
	maxRemarks = 20
)

// A Backup is a temporary copy of the data, as a tar archive. Its file has no name, so no failure can leave it behind.
//
//	PlanBackup --> Copy, while no process uses the data --> WriteTo --> Close
type Backup struct {
	// Size is that of the archive. It is an estimate until Copy has returned.
	dircopy.Size

	dir            *Store
	inventory      Inventory
	secretKind     func(io.ReaderAt, fs.FileInfo) string
	data           string         // absolute, and without links
	origin         string         // the value of data before CopyFrom has replaced it by a copy
	inodes         dircopy.Inodes // of the secrets
	gaps, warnings remarks

	disk    string // the directory of file
	file    *os.File
	gaveWay atomic.Bool
}

// PlanBackup fails if the data cannot be archived, or the archive would not fit. It deletes nothing, and the plugin may
// still be running. secretKind is dircopy.Archiver.SecretKind. The caller must Close the Backup.
func (d *Store) PlanBackup(ctx context.Context, scope Scope, secretKind func(io.ReaderAt, fs.FileInfo) string) (*Backup, error) {
	if d.has(undoName) {
		return nil, fmt.Errorf("the data has yet to be restored from %s: see onelease status", d.path(undoName))
	}
	data, err := filepath.EvalSymlinks(d.Data())
	if err != nil {
		return nil, err
	}

	b := &Backup{dir: d, inventory: d.Inventory(scope), secretKind: secretKind, data: data}
	b.findSecrets()
	if err := b.archive(ctx, nil, new(remarks), new(remarks)); err != nil {
		return nil, err
	}
	if err := b.createFile(); err != nil {
		return nil, err
	}
	d.backups.Store(b, nil)
	return b, nil
}

// findSecrets sets b.inodes.
func (b *Backup) findSecrets() {
	holdsData := func(dir string) bool { return userfile.Same(dir, b.data) || dir == ServicesDir(filepath.Dir(dir)) }
	b.inodes = dircopy.Inodes{}
	for _, path := range b.inventory.hidden() {
		if path != b.dir.dir { // its copies are no secrets
			b.inodes.Add(path, holdsData)
		}
	}
}

// createFile prefers the disk of the copies to that of the data, which may be another.
func (b *Backup) createFile() (err error) {
	needed := b.Bytes + backupReserve
	var most int64
	for _, dir := range []string{b.dir.dir, b.data} {
		free, known := dircopy.Free(dir)
		if !known || free >= needed {
			b.disk = dir
			b.file, err = atomicfile.Scratch(filepath.Join(dir, "temporary-copy"))
			return err
		}
		most = max(most, free)
	}
	return fmt.Errorf("a backup needs %d MiB for a temporary copy of %s, but %d MiB are free: make room", needed>>20, b.dir.Data(), most>>20)
}

// archive writes the archive, or only measures it if out is nil.
func (b *Backup) archive(ctx context.Context, out io.Writer, gaps, warnings *remarks) error {
	contents := b.inventory.Contents()
	for _, path := range contents.Named {
		gaps.add(NamedGap(path))
	}
	leadsToData := map[string]bool{}
	for _, link := range contents.Links {
		leadsToData[link.Path] = true
	}

	a := dircopy.Archiver{
		To:          tarstream.NewWriter(out),
		Origin:      b.origin,
		Secrets:     b.inodes,
		Linked:      contents.Folders,
		LeadsToData: leadsToData,
		SecretKind:  b.secretKind,
		Lack:        gaps.addOfFile,
		Warn:        warnings.addOfFile,
	}
	if err := a.Archive(ctx, b.data); err != nil {
		return err
	}

	err := a.To.Close()
	b.Size = dircopy.Size{Bytes: a.To.Size() + sealSize, Files: a.Files}
	return err
}

// Copy archives the data, which no process may be using. It calls progress with the bytes so far.
func (b *Backup) Copy(ctx context.Context, progress func(bytes int64)) error {
	if err := b.dir.CheckData(); err != nil { // an empty archive would pass for the data
		return err
	}

	out := bufio.NewWriterSize(&backupWriter{backup: b, ctx: ctx, progress: progress}, backupStep)
	err := b.archive(ctx, out, &b.gaps, &b.warnings)
	if err == nil {
		err = out.Flush()
	}
	if err != nil {
		return fmt.Errorf("copy the data: %w", cmp.Or(b.roomErr(), err))
	}
	return nil
}

// CopyFrom is like Copy for replicated data, and lets the plugin run. It needs room for a second copy meanwhile.
func (b *Backup) CopyFrom(ctx context.Context, k Keeper, progress func(bytes int64)) error {
	if free, known := dircopy.Free(b.dir.dir); known && free < 2*b.Bytes+backupReserve {
		const format = "a backup needs %d MiB for temporary copies of %s, but %d MiB are free: make room"
		return fmt.Errorf(format, (2*b.Bytes+backupReserve)>>20, b.dir.Data(), free>>20)
	}

	parent, err := filepath.EvalSymlinks(b.dir.dir)
	if err != nil {
		return err
	}
	b.origin = b.data
	b.data = filepath.Join(parent, filepath.Base(b.dir.newPath(partialPrefix)))
	defer dircopy.Remove(b.data)
	if err := k.Export(ctx, b.data); err != nil {
		return fmt.Errorf("copy the data: %w", err)
	}
	return b.Copy(ctx, progress)
}

// A backupWriter writes the file of a Backup, for as long as that is wanted and has room.
type backupWriter struct {
	backup   *Backup
	ctx      context.Context
	progress func(bytes int64)
	written  int64
}

func (w *backupWriter) Write(p []byte) (int, error) {
	w.backup.giveWayBelow(reserve + int64(len(p)))
	n, err := w.backup.file.Write(p)
	w.written += int64(n)
	w.progress(w.written)
	return n, cmp.Or(err, context.Cause(w.ctx))
}

// Lack adds to the Gaps.
func (b *Backup) Lack(text string) { b.gaps.add(text) }

// Gaps describes the data that the archive lacks. A restore needs more than the archive, unless there are none.
func (b *Backup) Gaps() []string { return b.gaps.list() }

// Warn adds to the Warnings.
func (b *Backup) Warn(text string) { b.warnings.add(text) }

// Warnings describes what else the operator should know.
func (b *Backup) Warnings() []string { return b.warnings.list() }

// remarks are lines for the operator, whose number does not grow with the files.
type remarks struct {
	lines   []string
	omitted int
}

func (r *remarks) add(text string) { r.lines = append(r.lines, plaintext.Line(text)) }

func (r *remarks) addOfFile(text string) {
	if len(r.lines) >= maxRemarks {
		r.omitted++
		return
	}
	r.add(text)
}

func (r *remarks) list() []string {
	if r.omitted == 0 {
		return r.lines
	}
	return append(slices.Clone(r.lines), "the same holds for "+quantity.Of(r.omitted, "further file"))
}

// WriteTo writes the archive, once. It frees what it has read, so that a reader on the same disk needs no further room.
func (b *Backup) WriteTo(w io.Writer) (written int64, _ error) {
	buffer := make([]byte, backupStep)
	hash := sha256.New() // here, and not while visitors wait for Copy
	for size := b.Bytes - sealSize; written < size; {
		n, err := b.file.ReadAt(buffer[:min(backupStep, size-written)], written)
		if err != nil {
			return written, cmp.Or(b.roomErr(), err)
		}
		dircopy.PunchHole(b.file, written, int64(n))
		hash.Write(buffer[:n])

		n, err = w.Write(buffer[:n])
		written += int64(n)
		if err != nil {
			return written, err
		}
	}

	n, err := w.Write(b.dir.seal(hash.Sum(nil)))
	if err == nil && len(b.Gaps()) == 0 {
		_ = b.dir.UpdateRecord(func(r *Record) { r.FirstFile = "" }) // the warning then stays until the next backup
	}
	return written + int64(n), err
}

// Close deletes the temporary copy.
func (b *Backup) Close() {
	b.file.Close()
	b.dir.backups.Delete(b)
}

// roomErr returns an error if the temporary copy has given way to live data.
func (b *Backup) roomErr() error {
	if !b.gaveWay.Load() {
		return nil
	}
	return errNearlyFull(b.disk)
}

func errNearlyFull(dir string) error {
	return fmt.Errorf("the disk of %s is nearly full: make room", dir)
}

// giveWayBelow closes b if its disk has fewer bytes free, and reports whether it has done so.
func (b *Backup) giveWayBelow(bytes int64) bool {
	if free, known := dircopy.Free(b.disk); !known || free >= bytes {
		return false
	}
	b.gaveWay.Store(true)
	b.Close()
	return true
}

// endBackupsOnFullDisks makes backups fail before they displace a kept copy. It reports whether there were any.
func endBackupsOnFullDisks() (found bool) {
	for d := range allStores {
		for b := range d.backups.Range {
			if b.(*Backup).giveWayBelow(reserve) {
				found = true
			}
		}
	}
	return found
}

// SparingRoom returns w. If that is a file on the disk of dir, its writes fail before copies there would give way.
func SparingRoom(w io.Writer, dir string) io.Writer {
	f, isFile := w.(interface{ Stat() (fs.FileInfo, error) }) // an atomicfile.Pending is no fs.File
	if !isFile {
		return w
	}

	file, fileErr := f.Stat()
	disk, diskErr := os.Stat(dir)
	if fileErr != nil || diskErr != nil || !file.Mode().IsRegular() || !dircopy.SameDisk(file, disk) {
		return w
	}
	return sparingWriter{w, dir}
}

type sparingWriter struct {
	file io.Writer
	dir  string
}

func (w sparingWriter) Write(p []byte) (int, error) {
	if free, known := dircopy.Free(w.dir); known && free < reserve+int64(len(p)) {
		return 0, errNearlyFull(w.dir)
	}
	return w.file.Write(p)
}

var _ io.WriterTo = (*Backup)(nil)
