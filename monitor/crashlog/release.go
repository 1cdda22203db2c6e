package crashlog

import (
	"errors"
	"os"
	"path/filepath"
	"strings"

	"github.com/onelease/onelease/internal/atomicfile"
	"github.com/onelease/onelease/internal/release"
)

// releaseName has the release that has last shut down without an error.
const releaseName = "release"

// RecordRelease notes that this release has run in dir, for the time after Start's stop.
func RecordRelease(dir string) error {
	dir = filepath.Join(dir, dirName)
	if err := os.Mkdir(dir, 0o700); err != nil && !errors.Is(err, os.ErrExist) {
		return err
	}
	return atomicfile.Replace(filepath.Join(dir, releaseName), []byte(release.Number+"\n"), 0o600)
}

// LastRelease returns the number of the release that runs in dir, or has last run there. It returns "" if that is unknown.
func LastRelease(dir string) string {
	dir = filepath.Join(dir, dirName)
	if last, found := readOutput(dir); found {
		return last.Version
	}
	text, _, _ := readStart(filepath.Join(dir, releaseName))
	return releaseNumber.FindString(strings.TrimSpace(string(text)))
}
