package solo

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/onelease/onelease/internal/atomicfile"
	"github.com/onelease/onelease/internal/statemark"
	"github.com/onelease/onelease/raftstate/ledger"
)

const (
	magic         = "onelease ledger\n"
	fileVersion   = 1
	versionOffset = len(magic)
	termOffset    = versionOffset + 1
	stateOffset   = termOffset + 8
	minFileSize   = stateOffset + sha256.Size
)

// restartHint tells the operator when it is safe to restart without the last state. New LeaseSets
// are then dated by the clock, and earlier LeaseSets are dated less than two minutes ahead of the
// clock (balancer.MaxAhead, plus a margin for urgent LeaseSets).
const restartHint = "no sooner than two minutes after the last program that signed for this Destination has exited"

// encode returns the content of the file.
func encode(term uint64, state *ledger.State) ([]byte, error) {
	body, err := state.Encode()
	if err != nil {
		return nil, err
	}
	b := append([]byte(magic), fileVersion)
	b = binary.BigEndian.AppendUint64(b, term)
	b = append(b, body...)
	digest := sha256.Sum256(b)
	return append(b, digest[:]...), nil
}

// decode checks and parses the content of the file. It checks the version first, since a later
// version may have its digest elsewhere. The errors are ledger.ErrCorrupt and ErrVersion.
func decode(b []byte) (term uint64, state *ledger.State, err error) {
	if len(b) < minFileSize || !bytes.HasPrefix(b, []byte(magic)) {
		return 0, nil, fmt.Errorf("%w: the file is truncated, or not an Onelease state file", ledger.ErrCorrupt)
	}
	if v := b[versionOffset]; v != fileVersion {
		return 0, nil, fmt.Errorf("file has version %d, but this program reads version %d; use the program that wrote it, or a newer one: %w", v, fileVersion, ledger.ErrVersion)
	}
	body := len(b) - sha256.Size
	if sha256.Sum256(b[:body]) != [sha256.Size]byte(b[body:]) {
		return 0, nil, fmt.Errorf("%w: the digest does not match the content", ledger.ErrCorrupt)
	}
	state, err = ledger.Decode(b[stateOffset:body])
	if err != nil && !errors.Is(err, ledger.ErrVersion) {
		err = fmt.Errorf("%w: %w", ledger.ErrCorrupt, err)
	}
	return binary.BigEndian.Uint64(b[termOffset:]), state, err
}

// read returns the state in dir, or a new one if there has never been one.
func read(dir string) (term uint64, state *ledger.State, err error) {
	path := filepath.Join(dir, ledger.SoloFile)
	hadState := statemark.Has(dir) // first, since another process may be creating both files
	b, err := os.ReadFile(path)
	switch {
	case errors.Is(err, fs.ErrNotExist) && hadState:
		return 0, nil, lostError(dir, fmt.Errorf("%w: the file is missing", ledger.ErrCorrupt))
	case errors.Is(err, fs.ErrNotExist):
		return 0, ledger.New(), nil
	case err != nil:
		return 0, nil, fmt.Errorf("read balancer state: %w", err)
	}
	term, state, err = decode(b)
	switch {
	case errors.Is(err, ledger.ErrVersion):
		return 0, nil, fmt.Errorf("%s: %w", path, err)
	case err != nil:
		return 0, nil, lostError(dir, err)
	}
	return term, state, nil
}

// lostError adds the remedies for a state that is damaged or missing.
func lostError(dir string, err error) error {
	return fmt.Errorf(`%s: %w; run "onelease restore" with a backup, its passphrase and a new directory, and repeat later revocations and blocks; `+
		`starting afresh instead loses the site's clients, revoked clients and blocks, and a private site must repeat its setting private: to accept that, delete only %s and %s in %s, and start again %s`,
		filepath.Join(dir, ledger.SoloFile), err, ledger.SoloFile, statemark.Name, dir, restartHint)
}

// Read returns the state in dir without opening it, or a new one if there has never been one. Another
// process may be using dir. The errors are ledger.ErrCorrupt, ErrVersion and those of the file system.
func Read(dir string) (*ledger.State, error) {
	_, state, err := read(dir)
	return state, err
}

// Create writes a state, such as one from a backup, to an existing directory that has none.
func Create(dir string, state *ledger.State) error {
	b, err := encode(0, state)
	if err != nil {
		return err
	}
	if err := atomicfile.New(filepath.Join(dir, ledger.SoloFile), b, 0o600); err != nil {
		return err
	}
	return statemark.Set(dir)
}

func write(dir string, term uint64, state *ledger.State) error {
	b, err := encode(term, state)
	if err != nil {
		return err
	}
	return atomicfile.Replace(filepath.Join(dir, ledger.SoloFile), b, 0o600)
}

// removeTemporary removes the temporary files of writes interrupted by a crash; see package
// atomicfile.
func removeTemporary(dir string) {
	leftovers, _ := filepath.Glob(filepath.Join(dir, ".new-*"))
	for _, path := range leftovers {
		os.Remove(path)
	}
}

// refuseRaft refuses a directory with raft state, whether it belongs to a cluster's balancer, an
// in-process cluster, or a single balancer of an earlier version.
func refuseRaft(dir string) error {
	for _, name := range []string{ledger.RaftFile, filepath.Join("raft", ledger.RaftFile), filepath.Join("b1", "raft", ledger.RaftFile)} {
		if _, err := os.Stat(filepath.Join(dir, name)); err == nil {
			return fmt.Errorf("%s has the state of a balancer on raft (%s), which a standalone balancer does not read; "+
				"if it is a cluster's machine, start it with onelease up --cluster or package machine; "+
				"otherwise keep it, since it may hold the only copy of the Destination's keys, and start with those keys and a new directory, %s: %w",
				dir, name, restartHint, ledger.ErrInvalid)
		}
	}
	return nil
}
