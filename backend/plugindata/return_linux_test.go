package plugindata

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/onelease/onelease/internal/dircopy"
	"github.com/onelease/onelease/internal/syncs"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

// withArchive returns a Store whose db has changed since the archive was made.
func withArchive(t *testing.T) (*Store, []byte) {
	d := Of(t.TempDir(), "notes")
	d.write(t, "data/db", "saved notes")
	archive := d.backUp(t).content().Bytes()
	d.write(t, "data/db", "newer notes")
	return d, archive
}

func TestReturnToAnArchive(t *testing.T) {
	for name, form := range map[string]func([]byte) []byte{
		"sealed":        func(archive []byte) []byte { return archive },
		"of 0.12":       func(archive []byte) []byte { return archive[:len(archive)-sealSize] },
		"padded by tar": func(archive []byte) []byte { return append(archive[:len(archive)-sealSize], make([]byte, 8192)...) },
	} {
		t.Run(name, func(t *testing.T) {
			d, archive := withArchive(t)
			r := testkit.Must(d.ReturnToArchive(t.Context(), bytes.NewReader(form(archive))))
			if _, err := d.ReturnToArchive(t.Context(), bytes.NewReader(archive)); err == nil {
				t.Error("a second restore has begun beside the first")
			}
			testkit.Check(t, r.Apply(t.Context(), Scope{}))
			r.Close()

			d.want(t, "data/db", "saved notes")
			Open(d.Unmerged()[0]).want(t, "db", "newer notes")
			if !syncs.IsClosed(r.Done()) || len(d.list(stagedPrefix)) > 0 {
				t.Errorf("done = %v, unpacked archives = %q; want true, and none", syncs.IsClosed(r.Done()), d.list(stagedPrefix))
			}
		})
	}
}

func TestBadArchiveChangesNothing(t *testing.T) {
	switches.SkipUnlessSlow(t)
	d, archive := withArchive(t)
	for i := 0; i < len(archive); i += 7 {
		flipped := bytes.Clone(archive)
		flipped[i] ^= 1
		if _, err := d.ReturnToArchive(t.Context(), bytes.NewReader(flipped)); err == nil {
			t.Fatalf("damage at byte %d was accepted", i)
		}
	}
	changed := bytes.Replace(archive, []byte("saved notes"), []byte("Saved notes"), 1)
	if _, err := d.ReturnToArchive(t.Context(), bytes.NewReader(changed)); !errors.Is(err, dircopy.ErrArchive) {
		t.Errorf("restore of a changed file = %v, want %v", err, dircopy.ErrArchive)
	}
	if entries := d.list(""); len(entries) != 1 || d.IsReturning() {
		t.Errorf("entries = %q, returning = %v; want only the data, and no return", entries, d.IsReturning())
	}
	d.want(t, "data/db", "newer notes")
}

func TestArchiveOfAnotherServiceIsRefused(t *testing.T) {
	_, archive := withArchive(t)
	wiki := Of(t.TempDir()+"/sites/app", "wiki")
	const advice = "head -c -512 FILE | onelease plugin restore app/wiki -"
	if _, err := wiki.ReturnToArchive(t.Context(), bytes.NewReader(archive)); !strings.Contains(fmt.Sprint(err), advice) {
		t.Fatalf("restore = %v, want a refusal with %q", err, advice)
	}
	testkit.Must(wiki.ReturnToArchive(t.Context(), bytes.NewReader(archive[:len(archive)-512]))).Close()
}

// TestClosedReturnChangesNothing covers a command that exits after its release was planned.
func TestClosedReturnChangesNothing(t *testing.T) {
	d, archive := withArchive(t)
	r := testkit.Must(d.ReturnToArchive(t.Context(), bytes.NewReader(archive)))
	p := testkit.Must(d.Plan(Scope{}))
	r.Close()
	if err := p.Begin(t.Context(), nil); !errors.Is(err, errReturnClosed) {
		t.Errorf("Begin = %v, want %v", err, errReturnClosed)
	}
	d.restore(t)
	d.want(t, "data/db", "newer notes")
}

func TestEarlierReleaseDoesNotFinishAReturn(t *testing.T) {
	d, archive := withArchive(t)
	d.begin(t)
	r := testkit.Must(d.ReturnToArchive(t.Context(), bytes.NewReader(archive)))
	defer r.Close()
	testkit.Check(t, d.Commit("sum"))
	if syncs.IsClosed(r.Done()) {
		t.Error("the return is done, but the release has not used its data")
	}
}

func TestChosenCopyIsNeverRemoved(t *testing.T) {
	d := Open(t.TempDir())
	d.write(t, keptPrefix+day(1)+"/db", "old")
	defer testkit.Must(d.ReturnToCopy(keptPrefix + day(1))).Close()
	if copies := d.expendable(); len(copies) > 0 {
		t.Errorf("expendable copies = %v, want none", copies)
	}
}

func TestStoredLinkRefusesReleases(t *testing.T) {
	d := Of(t.TempDir(), "notes")
	d.write(t, "data/db", "new")
	d.write(t, "data.before-good/db", "old")
	testkit.Check(t, os.Symlink("data.before-good", d.path(nextName)))
	if _, err := d.Plan(Scope{}); !strings.Contains(fmt.Sprint(err), "onelease plugin restore notes "+d.path("data.before-good")) {
		t.Fatalf("Plan = %v, want a refusal with the command", err)
	}

	r := testkit.Must(d.ReturnToCopy(d.path("data.before-good")))
	testkit.Check(t, r.Apply(t.Context(), Scope{}))
	r.Close()
	d.want(t, "data/db", "old")
	testkit.Must(d.Plan(Scope{}))
}
