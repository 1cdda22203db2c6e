package plugindata

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/onelease/onelease/internal/atomicfile"
	"github.com/onelease/onelease/internal/dircopy"
)

// A Plan says how the data is copied for a release.
type Plan struct {
	dir    Dir
	hidden []string
	dircopy.Size
	// Content is as in dircopy.Tree.
	Content int64
	// Linked are the folders elsewhere that are copied too, because the data links to them. Omitted are such folders
	// for which there is no room.
	Linked, Omitted []string
	// Named are the paths in the plugin's settings that are copied too. Shared are those that are not, because another
	// plugin uses them.
	Named, Shared []string
	// GiveWay are the copies that MakeRoom removes for lack of room.
	GiveWay []string
	// From, if set, is the copy that replaces the data before the release starts.
	From string
	back *Return
}

// Plan changes nothing, and fails if a copy would not fit. It follows no link to a hidden path. named are further
// paths at which the plugin may save, without links.
func (d Dir) Plan(hidden []string, named ...string) (*Plan, error) {
	if err := d.CheckNoLink(); err != nil {
		return nil, err
	}
	data, _ := filepath.EvalSymlinks(d.Data()) // if it is missing, Restore comes first
	p := &Plan{dir: d, hidden: hidden}
	p.add(dircopy.Scan(data))

	var own []string
	for _, path := range named {
		if d.isShared(path) {
			p.Shared = append(p.Shared, path)
		} else {
			own = append(own, path)
		}
	}
	p.Named = chooseNamed(own, data)
	for _, path := range p.Named {
		p.add(scanNamed(path)...)
	}
	required := *p
	for _, folder := range d.linkedFolders(data, hidden) {
		p.Linked = append(p.Linked, folder.Path)
	}

	extra := int64(reserve)
	p.back = d.pendingReturn()
	if p.back != nil {
		p.From = d.path(p.back.name)
		extra += dircopy.Scan(p.From).Bytes
	}

	for _, folder := range p.Linked {
		p.add(dircopy.Scan(folder))
	}
	err := p.findRoom(p.Bytes + extra)
	if err != nil && len(p.Linked) > 0 {
		p.Size = required.Size
		p.Content = required.Content
		p.Linked, p.Omitted = nil, p.Linked
		err = p.findRoom(p.Bytes + extra)
	}
	return p, err
}

func (p *Plan) add(trees ...dircopy.Tree) {
	for _, tree := range trees {
		p.Bytes += tree.Bytes
		p.Files += tree.Files
		p.Content += tree.Content
	}
}

// findRoom sets p.GiveWay. The newest copy goes last.
func (p *Plan) findRoom(needed int64) error {
	d := p.dir
	free, known := dircopy.Free(string(d))
	if !known {
		return nil
	}
	for _, path := range d.list(partialPrefix) {
		free += dircopy.Scan(path).Bytes
	}

	p.GiveWay = nil
	older := d.surplus(keptPrefix, 1)
	for _, path := range d.withoutWanted(slices.Concat(older, d.dated(displacedPrefix), d.dated(keptPrefix)[len(older):])) {
		if free < needed {
			free += dircopy.Scan(path).Bytes
			p.GiveWay = append(p.GiveWay, path)
		}
	}
	if free < needed {
		return fmt.Errorf("a release needs %d MiB for a copy of %s, but at most %d MiB are free: make room",
			needed>>20, strings.Join(slices.Concat([]string{d.Data()}, p.Named), " and "), free>>20)
	}
	return nil
}

// linkedPath returns where a copy has a linked folder. A link beside that, with originSuffix, says where it belongs.
func linkedPath(copy string, i int) string {
	return filepath.Join(copy, dircopy.Reserved+"linked-"+strconv.Itoa(i))
}

const originSuffix = ".origin"

// linkedIn returns the Plan.Linked of a copy.
func linkedIn(copy string) []string { return originsIn(copy, linkedPath) }

// originsIn returns where the numbered parts of a copy belong.
func originsIn(copy string, part func(copy string, i int) string) (origins []string) {
	for {
		origin, err := os.Readlink(part(copy, len(origins)) + originSuffix)
		if err != nil {
			return origins
		}
		origins = append(origins, origin)
	}
}

// Notes describes what the operator may not expect.
func (p *Plan) Notes() (notes []string) {
	add := func(format string, paths ...string) {
		if list := strings.Join(paths, ", "); list != "" {
			notes = append(notes, fmt.Sprintf(format, list))
		}
	}
	add("the data returns to the copy %s", p.From)
	add("the copy includes the linked %s", p.Linked...)
	add("the copy includes %s, which the settings name", p.Named...)
	add("another plugin keeps using %s, so a refusal does not restore that", p.Shared...)
	add("there is no room to copy the linked %s, so a refusal does not restore that", p.Omitted...)
	add("to make room for the copy, the release removes %s", p.GiveWay...)
	return notes
}

// Expiring returns the further copies that Keep removes if the release is committed.
func (p *Plan) Expiring() []string {
	copies := slices.Concat(p.dir.dated(keptPrefix), p.dir.list(trialName))
	copies = slices.DeleteFunc(copies, func(path string) bool { return slices.Contains(p.GiveWay, path) })
	const staying = keptCopies - 1 // beside the release's own
	return copies[:max(0, len(copies)-staying)]
}

// MakeRoom removes p.GiveWay, and the displaced directories but the last, so that a refusal leaves two. It returns
// what it has removed.
func (p *Plan) MakeRoom() (removed []string, err error) {
	removed = slices.Concat(p.GiveWay, p.dir.withoutWanted(p.dir.surplus(displacedPrefix, keptCopies-1)))
	slices.Sort(removed)
	removed = slices.Compact(removed)
	return removed, p.dir.discard(removed...)
}

// Begin copies the data, which no process may be using. After an error the caller must call Restore.
func (p *Plan) Begin(ctx context.Context, progress func(dircopy.Size)) error {
	d := p.dir
	c := dircopy.New(ctx, progress)
	partial := d.newPath(partialPrefix)
	err := errors.Join(os.MkdirAll(d.Data(), 0o700), os.Mkdir(partial, 0o700))
	for i, folder := range p.Linked {
		if err == nil {
			err = errors.Join(c.Copy(linkedPath(partial, i), folder), os.Symlink(folder, linkedPath(partial, i)+originSuffix))
		}
	}
	for i, path := range p.Named {
		if err == nil {
			err = copyNamed(c, namedPath(partial, i), path, p.hidden)
		}
	}
	if err == nil {
		err = c.Copy(partial, d.Data()+"/.") // it may be a link
	}
	if err == nil {
		err = dircopy.Sync(partial)
	}
	if err == nil {
		err = atomicfile.Move(partial, d.path(undoName))
	}
	if err != nil {
		return errors.Join(fmt.Errorf("copy the data: %w", err), d.discard())
	}

	if p.From == "" {
		return nil
	}
	revert := func() error { return d.revert(p.From, d.newPath(displacedPrefix), p.Named) }
	if err := p.back.use(revert); err != nil {
		return fmt.Errorf("return to %s: %w", p.From, err)
	}
	return nil
}

// Lend gives another Dir a copy of the data, if that fits, without the links by which a plugin could change the original.
func (d Dir) Lend(ctx context.Context, to Dir) error {
	from := d.Data()
	if d.has(undoName) {
		from = d.path(undoName)
	}
	from, _ = filepath.EvalSymlinks(from)
	free, known := dircopy.Free(string(to))
	lacksRoom := known && free < dircopy.Scan(from).Bytes+reserve
	if from == "" || lacksRoom {
		return nil
	}
	if err := dircopy.New(ctx, nil).Copy(to.Data(), from); err != nil {
		return fmt.Errorf("copy the data: %w", err)
	}

	data, err := filepath.EvalSymlinks(to.Data())
	for _, link := range dircopy.Scan(data).Links {
		target, _ := filepath.EvalSymlinks(link)
		info, statErr := os.Stat(target)
		if statErr != nil || dircopy.IsWithin(target, data) || !dircopy.IsOwn(info) {
			continue
		}
		if info.IsDir() {
			err = errors.Join(err, os.Remove(link), os.Mkdir(link, 0o700))
		} else {
			err = errors.Join(err, os.Remove(link), dircopy.New(ctx, nil).Copy(link, target))
		}
	}
	return err
}
