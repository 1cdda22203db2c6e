package rollout

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"github.com/onelease/onelease/internal/atomicfile"
	"github.com/onelease/onelease/machine/revision"
)

// Dir returns the directory of the revisions within a process's directory.
func Dir(processDir string) string { return filepath.Join(processDir, "revisions") }

func statePath(processDir string) string { return filepath.Join(Dir(processDir), "state.json") }

// A state is what a machine remembers across restarts.
type state struct {
	// Record is the newest one that the machine has seen. Without a cluster it is the only copy.
	Record Record `json:"record"`
	// Start is the last confirmed revision that the machine has served. A revision on trial is never stored
	// here, so one that crashes the process does not keep it from starting.
	Start Revision `json:"start"`
	// Tried is the ID of the last trial that the machine has begun. A process that starts during it has failed it.
	Tried uint64 `json:"tried,omitempty"`
	// Programs are those that last ran under each stored revision, by its number.
	Programs map[uint64]Programs `json:"programs,omitempty"`
}

func readState(processDir string) (s state, err error) {
	content, err := os.ReadFile(statePath(processDir))
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR) {
		return s, nil
	}
	if err != nil {
		return s, err
	}
	return s, damaged(processDir, json.Unmarshal(content, &s))
}

func damaged(processDir string, err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("read the revision in force: %w: remove %s, so that the machine fetches it from the others, or else serves its own file", err, Dir(processDir))
}

func (s state) write(processDir string) error {
	content, err := json.Marshal(s)
	if err := errors.Join(err, os.MkdirAll(Dir(processDir), 0o700)); err != nil {
		return err
	}
	return atomicfile.Replace(statePath(processDir), content, 0o600)
}

// Stored returns the revision that a process starts with, or nil if it has never served one.
func Stored(processDir string) (*revision.Installed, error) {
	s, err := readState(processDir)
	if err != nil || s.Start.Digest.IsZero() {
		return nil, err
	}
	installed, err := revision.NewStore(Dir(processDir)).Open(s.Start.Digest)
	return installed, damaged(processDir, err)
}

// Seed makes a stored revision the confirmed one in a restored directory. The process catches up with it.
func Seed(processDir string, r Revision) error {
	return state{Record: Record{Seq: 1, Confirmed: r, LastNumber: r.Number}}.write(processDir)
}

// Found makes the revision with the given objects the first one of a new directory. The process starts with it, so
// a cluster can be founded on its sites.
func Found(processDir string, d revision.Digest, objects io.Reader) error {
	store := revision.NewStore(Dir(processDir))
	if err := store.Receive(objects); err != nil {
		return err
	}
	if _, err := store.Install(context.Background(), d); err != nil {
		return err
	}
	first := Revision{1, d}
	return state{Record: Record{Seq: 1, Confirmed: first, LastNumber: 1}, Start: first}.write(processDir)
}
