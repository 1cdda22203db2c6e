package assembly

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/onelease/onelease/cluster/privacy"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/admission"
	"github.com/onelease/onelease/internal/quietlog"
	"github.com/onelease/onelease/internal/retry"
	"github.com/onelease/onelease/internal/userfile"
)

// A ProtectedPredecessor is a Predecessor that reports its protections, which its successor takes over.
type ProtectedPredecessor interface {
	Privacy() (privacy.Settings, error)
	Blocks() (admission.Blocks, error)
}

// Blocks implements ProtectedPredecessor.
func (s *Site) Blocks() (admission.Blocks, error) { return s.Blocked(), nil }

// inheritInterval is how often a Site reads the protections of a predecessor that still publishes.
const inheritInterval = time.Second

// An inheritance holds a predecessor's protections as they were last applied.
type inheritance struct {
	clients []privacy.Client
	blocks  admission.Blocks
}

// inherit takes over a predecessor's blocks, as openPrivacy has taken its clients. The operator can change
// both there until this Site has its tunnels, so inherit follows them until then.
func (s *Site) inherit() error {
	predecessor, ok := s.spec.Replaces.(ProtectedPredecessor)
	if !ok || s.store == nil {
		return nil
	}
	publishes, err := s.predecessorPublishes()
	if err != nil {
		return err
	}
	if !publishes && userfile.Exists(s.blocked.path) {
		return nil // the predecessor has the older list
	}

	if err := s.inheritBlocks(predecessor); err != nil || !publishes {
		return err
	}
	s.upkeep.Go(func() { s.followPredecessor(predecessor) })
	return nil
}

func (s *Site) predecessorPublishes() (bool, error) {
	ctx, cancel := context.WithTimeout(s.upkeep.ctx, startTimeout)
	defer cancel()
	return s.spec.Replaces.Publishes(ctx)
}

func (s *Site) followPredecessor(predecessor ProtectedPredecessor) {
	var failures quietlog.Repeats
	for retry.Sleep(s.upkeep.ctx, inheritInterval) && s.Publishes() {
		publishes, err := s.predecessorPublishes() // first, so that the last round sees the last change
		err = errors.Join(err, s.inheritClients(predecessor), s.inheritBlocks(predecessor))
		if err != nil {
			s.log.Log(s.upkeep.ctx, failures.Level(), "cannot follow the replaced site's clients and blocks; retrying", "err", err)
		} else if !publishes {
			return
		}
	}
}

// inheritBlocks adds the blocks that are new at the predecessor. It lifts none, because a deleted
// directory would look the same.
func (s *Site) inheritBlocks(predecessor ProtectedPredecessor) error {
	blocks, err := predecessor.Blocks()
	if err != nil {
		return err
	}

	added := blocks.Current()
	maps.DeleteFunc(added, func(visitor i2p.Hash, until time.Time) bool {
		before, known := s.inherited.blocks[visitor]
		return known && before.Equal(until)
	})
	if len(added) > 0 {
		err = s.changeBlocks(func(own admission.Blocks) error {
			maps.Copy(own, added)
			return nil
		})
	}
	if err == nil {
		s.inherited.blocks = blocks
	}
	return err
}

// inheritClients repeats the predecessor's revocations and additions, and so keeps those made here.
func (s *Site) inheritClients(predecessor ProtectedPredecessor) error {
	settings, err := predecessor.Privacy()
	if err != nil || settings.Auth == "" {
		return err
	}
	own, err := s.Privacy()
	if err != nil {
		return err
	}

	var changes []privacy.Change
	for _, client := range own.Clients {
		if slices.Contains(s.inherited.clients, client) && !slices.Contains(settings.Clients, client) {
			changes = append(changes, privacy.Change{Revoke: client.Name})
		}
	}
	for _, client := range settings.Clients {
		if !slices.Contains(s.inherited.clients, client) {
			changes = append(changes, privacy.Change{Add: &client})
		}
	}

	for _, change := range changes {
		_, err := s.ChangePrivacy(change)
		if errors.Is(err, privacy.ErrRefused) {
			s.log.Warn("cannot repeat a change of the replaced site's clients", "err", err)
		} else if err != nil {
			return err
		}
	}
	s.inherited.clients = settings.Clients
	return nil
}

var _ ProtectedPredecessor = (*Site)(nil)
