package plugindata

import (
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/onelease/onelease/internal/dircopy"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
	_ "github.com/onelease/onelease/test/testkit/seeded"
)

// A linkTree is a plugin's data with links to folders on a volume, to its own folders, and through other links. Each
// folder has a file named id, which holds the folder's original path.
type linkTree struct {
	*Store
	volume string
	links  []string // relative to the data
}

func drawLinkTree(t *testing.T, r *rapid.T) linkTree {
	root := testkit.Must(filepath.EvalSymlinks(t.TempDir()))
	tree := linkTree{Store: Open(root + "/service"), volume: root + "/volume"}

	var targets []string
	for _, base := range []string{tree.Data(), tree.volume + "/one", tree.volume + "/one-more"} {
		for _, folder := range []string{base, base + "/a", base + "/a/a", base + "/z"} {
			testkit.WriteFile(t, folder+"/id", folder, 0o600)
			targets = append(targets, folder)
		}
	}

	names := rapid.SliceOfNDistinct(rapid.StringMatching(`(a/|z/)?[b-y]`), 1, 6, rapid.ID).Draw(r, "links")
	for _, name := range names {
		link := filepath.Join(tree.Data(), name)
		text := rapid.SampledFrom(targets).Draw(r, "target")
		if rapid.Bool().Draw(r, "relative") {
			text = testkit.Must(filepath.Rel(filepath.Dir(link), text))
		}
		testkit.Check(t, os.Symlink(text, link))
		tree.links = append(tree.links, name)

		for _, through := range []string{link, link + "/a", link + "/z"} {
			if _, err := os.Stat(through); err == nil {
				targets = append(targets, through)
			}
		}
	}
	return tree
}

// view returns what a plugin finds in each folder that it can reach, if its data is in dir.
func (tree linkTree) view(dir string) map[string]string {
	ids := map[string]string{}
	for _, start := range append([]string{"."}, tree.links...) {
		for _, folder := range []string{start, start + "/a", start + "/a/a", start + "/z"} {
			if id, err := os.ReadFile(filepath.Join(dir, folder, "id")); err == nil {
				ids[folder] = string(id)
			}
		}
	}
	return ids
}

// idsIn returns the content of each file below dir, without following links.
func idsIn(dir string) (ids []string) {
	_ = filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err == nil && entry.Type().IsRegular() {
			ids = append(ids, string(testkit.Must(os.ReadFile(path))))
		}
		return err
	})
	slices.Sort(ids)
	return ids
}

func distinctValues(view map[string]string) []string {
	return slices.Compact(slices.Sorted(maps.Values(view)))
}

func TestArchiveHasEachLinkedFolderOnce(t *testing.T) {
	switches.SkipUnlessSlow(t)
	rapid.Check(t, func(r *rapid.T) {
		tree := drawLinkTree(t, r)
		want := tree.view(tree.Data())
		b := tree.backUp(t)
		defer b.Close()
		testkit.Check(t, os.RemoveAll(tree.volume))
		testkit.Check(t, os.RemoveAll(tree.Data()))
		saved := b.extract(t).dir

		if got := tree.view(saved); !maps.Equal(got, want) {
			r.Errorf("folders after a restore = %q, want %q", got, want)
		}
		if got := idsIn(saved); !slices.Equal(got, distinctValues(want)) {
			r.Errorf("files in the archive = %q, want each of %q once", got, distinctValues(want))
		}
		if warnings := b.Warnings(); len(warnings) > 0 {
			r.Errorf("warnings = %q, want none", warnings)
		}
	})
}

func TestRefusedReleaseRestoresEachLinkedFolder(t *testing.T) {
	switches.SkipUnlessSlow(t)
	rapid.Check(t, func(r *rapid.T) {
		tree := drawLinkTree(t, r)
		want := tree.view(tree.Data())
		tree.begin(t)
		for folder := range want {
			tree.write(t, filepath.Join("data", folder, "id"), "migrated")
		}
		tree.restore(t)

		if got := tree.view(tree.Data()); !maps.Equal(got, want) {
			r.Errorf("folders after a restore = %q, want %q", got, want)
		}
	})
}

// TestArchivedAliasStaysALink checks which of two links to a folder is replaced by it.
func TestArchivedAliasStaysALink(t *testing.T) {
	for _, alias := range []string{"a", "z", dircopy.Reserved + "displaced-1/releases"} {
		d, volume := Open(t.TempDir()), Open(t.TempDir())
		volume.write(t, "page", "one")
		link, text := filepath.Join(d.Data(), alias), "releases"
		if strings.HasPrefix(alias, dircopy.Reserved) { // no archive has that entry
			text = volume.dir
		}
		testkit.Check(t, os.MkdirAll(filepath.Dir(link), 0o700))
		testkit.Check(t, os.Symlink(text, link))
		testkit.Check(t, os.Symlink(volume.dir, d.path("data/releases")))

		saved := d.backUp(t).extract(t)
		saved.want(t, "releases/page", "one")
		if !testkit.Must(os.Lstat(saved.path("releases"))).IsDir() {
			t.Errorf("beside the link %s, releases has come back as a link, want a folder", alias)
		}
	}
}

// TestContainsFileSearchesEachFolderOnce would take hours if it followed each path through the loop.
func TestContainsFileSearchesEachFolderOnce(t *testing.T) {
	d := Open(t.TempDir())
	for i := range 8 {
		testkit.Check(t, os.Symlink(".", d.path(fmt.Sprint("loop", i))))
	}
	if containsFile(d.dir) {
		t.Error("ContainsFile of a loop of links = true, want false")
	}

	elsewhere := Open(t.TempDir())
	elsewhere.write(t, "deep/db", "notes")
	testkit.Check(t, os.Symlink(elsewhere.dir, d.path("volume")))
	if !containsFile(d.dir) {
		t.Error("ContainsFile of a link to a folder with a file = false, want true")
	}
}
