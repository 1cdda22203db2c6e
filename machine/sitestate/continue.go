package sitestate

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"github.com/onelease/onelease/assembly"
	"github.com/onelease/onelease/balancer/solo"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/atomicfile"
	"github.com/onelease/onelease/internal/statemark"
	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/raftstate/ledger"
)

// A Site is about to be served without a cluster, or to become one.
type Site struct {
	// Dir is the site's directory within ProcessDir.
	ProcessDir, Dir string
	Destination     i2p.Hash
	// KeyFile is the configured key file, or "".
	KeyFile string
	Log     *slog.Logger
}

// Continue copies the Destination's newest protections to the site's directory, which the caller must
// have locked.
func (s Site) Continue() error {
	own, err := readSite(s.Dir, s.Destination)
	if errors.Is(err, ledger.ErrCorrupt) { // as solo.Open would
		return errors.Join(err, statemark.Set(s.Dir))
	}
	if err != nil {
		return err
	}
	source, err := s.findSource(own)
	if err != nil {
		return err
	}

	switch {
	case source.Dir == own.Dir:
	case own.shared && source.Protected():
		return userfile.Mistake(fmt.Errorf("%s has the state of another Destination, and this site's clients and blocks are in %s: rename the directories as you have renamed the sites",
			s.Dir, source.Dir))
	case own.shared: // nothing can be lost
	default:
		if err := s.copyFrom(source); err != nil {
			return fmt.Errorf("continue the state in %s: %w", source.Dir, err)
		}
		s.Log.Info("site continues its earlier state", "from", source.Dir, "private", source.Private(), "blocks", len(source.Blocks))
	}
	return unmarkReplaced(s.Dir)
}

// findSource returns the state that the site must continue, which is usually own.
func (s Site) findSource(own Stored) (Stored, error) {
	newest, err := FindSingle(s.ProcessDir, s.Destination)
	if err != nil && own.Dir == "" { // otherwise another site's damage is no reason to stop this one
		return own, err
	}
	if own.Dir != "" && own.LastPublished >= newest.LastPublished {
		newest = own
	}
	if newest.Dir != "" {
		return newest.Latest(s.Destination)
	}

	beside, err := FindBeside(s.KeyFile, s.Destination)
	if err != nil || !beside.Protected() {
		return own, err
	}
	return beside, nil
}

// copyFrom stores source's protections with a later date than source's, which makes this directory the
// newest even if it never publishes. The state is written last, so that a crash repeats the copy.
func (s Site) copyFrom(source Stored) error {
	own, err := solo.Read(s.Dir)
	if err != nil {
		return err
	}
	if err := assembly.WriteBlocks(s.Dir, source.Blocks); err != nil {
		return err
	}

	carried := ledger.New()
	carried.Destinations[s.Destination] = ledger.Destination{LastPublished: source.LastPublished + 1, Privacy: source.Privacy}
	if source.Private() {
		carried.Version = ledger.PrivacyVersion
	}
	return replaceState(s.Dir, own.Restored(carried, time.Now()))
}

func replaceState(dir string, state *ledger.State) error {
	staging, err := os.MkdirTemp(dir, "new-state-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(staging)

	if err := solo.Create(staging, state); err != nil {
		return err
	}
	return atomicfile.Move(filepath.Join(staging, ledger.SoloFile), filepath.Join(dir, ledger.SoloFile))
}
