// Package statemark recognises the directories that hold a state.
//
// It also records that a site's directory has had a state, so that a lost state is not taken for a first
// start. The mark is a file of its own. An operator deletes it to start afresh.
//
//	if statemark.Has(dir) && isMissing { return errLost }
package statemark

import (
	"path/filepath"

	"github.com/onelease/onelease/internal/atomicfile"
	"github.com/onelease/onelease/internal/userfile"
)

// Name is the name of the mark. Its content does not matter.
const Name = "state-required"

const content = "This site does not start without its ledger.bin, which records its privacy and its revoked clients.\n"

// Has reports whether dir is marked.
func Has(dir string) bool { return userfile.Exists(filepath.Join(dir, Name)) }

// Set marks dir, which must have a state.
func Set(dir string) error {
	if Has(dir) {
		return nil
	}
	return atomicfile.Replace(filepath.Join(dir, Name), []byte(content), 0o600)
}

// Clear removes the mark, before a state is deleted on purpose.
func Clear(dir string) error { return atomicfile.RemoveIfExists(filepath.Join(dir, Name)) }
