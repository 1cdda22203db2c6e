package plugindata

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/onelease/onelease/internal/atomicfile"
	"github.com/onelease/onelease/internal/dircopy"
	"github.com/onelease/onelease/internal/namedpath"
	"github.com/onelease/onelease/internal/userfile"
)

// A Plan says how the data is copied for a release.
type Plan struct {
	dir    *Store
	hidden []string
	dircopy.Size
	// Content is as in dircopy.Tree.
	Content int64
	// Linked are the folders elsewhere that are copied too, because the data links to them.
	Linked []string
	// Named are the further paths that are copied too, because the settings name them or the data links to them. Shared
	// are those that are not, because another plugin uses them.
	Named, Shared []string
	// GiveWay are the copies that MakeRoom removes for lack of room.
	GiveWay []string
	// From, if set, is the copy that replaces the data before the release starts.
	From string
	back *Return
}

// Plan changes nothing. It fails if a copy would not fit, or could not bring all of the data back. Of the named paths it
// has only the configured ones, since the next version can change no others.
func (d *Store) Plan(scope Scope) (*Plan, error) {
	if err := d.CheckNoLink(); err != nil {
		return nil, err
	}
	p, err := d.measure(scope)
	if err != nil {
		return nil, err
	}

	needed := p.Bytes + reserve
	p.back = d.pendingReturn()
	if p.back != nil {
		p.From = d.path(p.back.name)
		needed += dircopy.Scan(p.From).Bytes
	}
	return p, p.findRoom(needed)
}

// measure returns a Plan that says what is copied.
func (d *Store) measure(scope Scope) (*Plan, error) {
	inv := d.Inventory(scope)
	contents := inv.Contents() // if the directory is missing, Restore comes first
	if err := contents.checkReadable(); err != nil {
		return nil, err
	}

	p := &Plan{dir: d, hidden: inv.hidden()}
	p.add(contents.Tree)
	p.add(contents.FolderTrees...)
	for _, folder := range contents.Folders {
		p.Linked = append(p.Linked, folder.Path)
	}

	outside := slices.Sorted(maps.Values(inv.savableAmong(scope.Named)))
	for _, link := range contents.Links {
		if link.IsSavable {
			outside = append(outside, link.Target)
		}
	}
	if err := p.addNamed(slices.DeleteFunc(outside, contents.contains)); err != nil {
		return nil, err
	}
	return p, nil
}

// addNamed sets p.Named and p.Shared.
func (p *Plan) addNamed(paths []string) error {
	var own []string
	for _, path := range paths {
		if p.dir.isShared(path) {
			p.Shared = append(p.Shared, path)
		} else {
			own = append(own, path)
		}
	}

	p.Named = chooseNamed(own)
	for _, path := range p.Named {
		if namedpath.SavingDir(path) == "" && userfile.Exists(path) {
			const format = "a refused release could not restore %s, since Onelease's user may not write to its directory: " +
				"allow that; if it is no data, set unmanaged-data, or run chmod a-w on it"
			return fmt.Errorf(format, path)
		}

		trees := scanNamed(path)
		for _, tree := range trees {
			if len(tree.Unreadable) > 0 {
				return dircopy.UnreadableError(tree.Unreadable[0])
			}
		}
		p.add(trees...)
	}
	return nil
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
	free, known := dircopy.Free(d.dir)
	if !known {
		return nil
	}
	for _, path := range d.list(partialPrefix) {
		free += dircopy.Scan(path).Bytes
	}

	p.GiveWay = nil
	older := d.surplus(keptPrefix, 1)
	for _, path := range d.withoutWanted(slices.Concat(d.dated(outdatedPrefix), older, d.dated(displacedPrefix), d.dated(keptPrefix)[len(older):])) {
		if free < needed {
			free += dircopy.Scan(path).Bytes
			p.GiveWay = append(p.GiveWay, path)
		}
	}
	if free < needed {
		return fmt.Errorf("a release needs %d MiB for a copy of %s, but at most %d MiB are free: make room",
			needed>>20, strings.Join(slices.Concat([]string{d.Data()}, p.Linked, p.Named), " and "), free>>20)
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
	add("the copy includes %s, which the settings name or the data links to", p.Named...)
	add("another plugin keeps using %s, so a refusal does not restore that", p.Shared...)
	add("to make room for the copy, the release removes %s", p.GiveWay...)
	return notes
}

// Expiring returns the further copies that Keep removes if the release is committed.
func (p *Plan) Expiring() []string {
	if p.back != nil { // its copy is of another kind
		return nil
	}

	copies := slices.DeleteFunc(p.dir.listKept(keptPrefix), func(path string) bool {
		return timeOf(path, keptPrefix).IsZero() && filepath.Base(path) != trialName
	})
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

// Lend gives another Store a copy of the data, if that fits, without the links by which a plugin could change the original.
func (d *Store) Lend(ctx context.Context, to *Store) error {
	from := d.Data()
	if d.has(undoName) {
		from = d.path(undoName)
	}
	from, _ = filepath.EvalSymlinks(from)
	free, known := dircopy.Free(to.dir)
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
