package ledger

import (
	"fmt"
	"slices"

	"github.com/onelease/onelease/raftstate/statepb"
)

// DrainsVersion is the first version with drained backends.
const DrainsVersion = 6

// DrainBackend returns the command that drains the backends of one name, of all Destinations, or
// returns them to service.
func DrainBackend(name string, drained bool) *statepb.Command {
	return &statepb.Command{Version: DrainsVersion, Op: &statepb.Command_DrainBackend{DrainBackend: &statepb.DrainBackend{Name: name, Drained: drained}}}
}

// IsDrained reports whether the backends with that name are drained.
func (s *State) IsDrained(backend string) bool { return slices.Contains(s.DrainedBackends, backend) }

func (s *State) drainBackend(name string, drained bool) error {
	var names []string
	for _, other := range s.DrainedBackends {
		if other != name {
			names = append(names, other)
		}
	}
	if drained {
		names = append(names, name)
		slices.Sort(names)
	}
	if len(names) > MaxNodes {
		return fmt.Errorf("backend %q: the limit of %d drained backends is reached: %w", name, MaxNodes, ErrInvalid)
	}
	s.DrainedBackends = names
	return nil
}

func (s *State) restoreDrains(names []string) error {
	for _, name := range names {
		if err := validDrain(s.Version, name); err != nil {
			return err
		}
		if err := s.drainBackend(name, true); err != nil {
			return err
		}
	}
	return nil
}

func validDrain(version uint32, name string) error {
	if version < DrainsVersion {
		return fmt.Errorf("drained backend in version %d, want version %d: %w", version, DrainsVersion, ErrInvalid)
	}
	return ValidName("backend", name)
}
