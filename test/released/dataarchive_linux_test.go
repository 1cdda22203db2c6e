package released_test

import (
	"archive/tar"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/machine/backendprocess"
	"github.com/onelease/onelease/machine/serviceset"
	"github.com/onelease/onelease/test/programs"
	"github.com/onelease/onelease/test/released/releases"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/goldenfiles"
)

// archivedFiles returns the content of the files that record.sh has added to the data in notes.tar.
func archivedFiles() map[string]string {
	sparse := make([]byte, 8<<20)
	copy(sparse, "start")
	copy(sparse[4<<20:], "middle")
	files := map[string]string{
		"sparse":                 string(sparse),
		"first-page":             strings.Repeat("x", 512),
		strings.Repeat("n", 120): "long\n",
	}
	for n := 1; n <= 16; n++ {
		files[fmt.Sprint("pages/", n)] = strings.Repeat("x", n*512)
	}
	return files
}

// TestDataArchive restores the archive of "onelease plugin backup" to a running plugin.
func TestDataArchive(t *testing.T) {
	switches.SkipUnlessLong(t)
	t.Parallel()
	program := programs.Build(t, "plugins/echo/cmd/echo")
	for _, release := range releases.Since("0.10") {
		t.Run(release.String(), func(t *testing.T) {
			t.Parallel()
			testDataArchive(t, release.String()+"/", program)
		})
	}
}

func testDataArchive(t *testing.T, release, program string) {
	data, process := runNotes(t, copyOf(t, release+"plugin"), program)
	testkit.Until(t, "all sites are ready", func() bool { return process.Watch().Ready() })

	archive := goldenfiles.Read(t, release+"notes.tar")
	starts := string(testkit.Must(exec.Command("tar", "-xOf", goldenfiles.Unpack(t, release+"notes.tar"), "./starts").Output()))
	if !strings.HasPrefix(starts, "1\n2\n2\n") {
		t.Fatalf("archived starts = %q, want those of the recording", starts)
	}

	// The archive's link leads to the recording's program, so it is replaced before the release.
	relink := func(time.Time) error {
		link := filepath.Join(testkit.Must(filepath.Glob(string(data) + ".restoring-*"))[0], "program")
		testkit.Check(t, errors.Join(os.Remove(link), os.Symlink(program, link)))
		_, err := backendprocess.Reload(t.Context(), process.Control(), "notes")
		return err
	}
	from := serviceset.RestoreSource{Archive: strings.NewReader(archive)}
	testkit.Check(t, backendprocess.RestoreData(t.Context(), process.Control(), "notes", from, backendprocess.RestoreWithDeployment, relink))
	data.wantStart(t, starts, "2")
	for name, want := range archivedFiles() {
		if got := string(testkit.Must(os.ReadFile(filepath.Join(string(data), name)))); got != want {
			t.Errorf("restored %s has %d bytes that differ from the %d recorded ones", name, len(got), len(want))
		}
	}
}

// TestSealedArchive changes a file's content, which only the seal reveals, and the name of the seal's service.
func TestSealedArchive(t *testing.T) {
	switches.SkipUnlessLong(t)
	t.Parallel()
	program := programs.Build(t, "plugins/echo/cmd/echo")
	for _, release := range releases.Since("0.13") {
		t.Run(release.String(), func(t *testing.T) {
			t.Parallel()
			_, process := runNotes(t, copyOf(t, release.String()+"/plugin"), program)
			testkit.Until(t, "all sites are ready", func() bool { return process.Watch().Ready() })

			archive := goldenfiles.Read(t, release.String()+"/notes.tar")
			for want, changed := range map[string]string{
				"checksum does not match": strings.Replace(archive, "middle", "muddle", 1),
				`data of service "other"`: strings.Replace(archive, " notes\n", " other\n", 1),
			} {
				from := serviceset.RestoreSource{Archive: strings.NewReader(changed)}
				err := backendprocess.RestoreData(t.Context(), process.Control(), "notes", from, backendprocess.RestoreOnly, nil)
				if err == nil || !strings.Contains(err.Error(), want) {
					t.Errorf("restore of a changed archive = %v, want a refusal with %q", err, want)
				}
			}
		})
	}
}

// TestCutDataArchive checks that the recorded archive has holes and padding, and is rejected wherever a write can end.
func TestCutDataArchive(t *testing.T) {
	t.Parallel()
	const pageSize = 4096
	for _, release := range releases.Since("0.10") {
		archive := goldenfiles.Read(t, release.String()+"/notes.tar")
		padded, err := countPaddedHeaders(archive)
		if err != nil || padded == 0 || len(archive) > 1<<20 {
			t.Errorf("%s: %d padded headers in %d bytes, and error %v; want some, less than the sparse file, and none", release, padded, len(archive), err)
		}

		const trailerSize = 1024 // an archive that lacks only this is whole
		for size := pageSize; size < len(archive)-trailerSize; size += pageSize {
			if _, err := countPaddedHeaders(archive[:size]); !errors.Is(err, io.ErrUnexpectedEOF) {
				t.Errorf("%s: reading the first %d bytes = %v, want %v", release, size, err, io.ErrUnexpectedEOF)
			}
		}
	}
}

func countPaddedHeaders(archive string) (padded int, err error) {
	entries := tar.NewReader(strings.NewReader(archive))
	for {
		header, err := entries.Next()
		if err == io.EOF {
			return padded, nil
		}
		if err != nil {
			return padded, err
		}
		if header.PAXRecords["comment"] != "" {
			padded++
		}
	}
}
