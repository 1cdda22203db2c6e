package assembly

import (
	"fmt"

	"github.com/onelease/onelease/internal/tomlconf"
)

// Visitors mirrors onelease.Visitors.
type Visitors struct {
	MaxStreams      int
	MaxSessions     int
	MaxHandshakes   int
	NoPathSelection bool
	NoLoadShedding  bool
}

// Validate returns an error for the first setting that is invalid, or that has no effect on the
// given kind of router.
func (v Visitors) Validate(oneleaseRouters bool) error {
	for _, s := range []struct {
		key                  string
		value                int
		needsOneleaseRouters bool
	}{
		{"max-streams", v.MaxStreams, false},
		{"max-sessions", v.MaxSessions, v.MaxSessions != 0},
		{"max-handshakes", v.MaxHandshakes, v.MaxHandshakes != 0},
		{"no-path-selection", 0, v.NoPathSelection},
	} {
		if s.value < 0 {
			return tomlconf.At(fmt.Errorf("%s is %d: want a positive number", s.key, s.value), s.key)
		}
		if s.needsOneleaseRouters && !oneleaseRouters {
			return tomlconf.At(fmt.Errorf("%s needs Onelease routers: stock routers manage sessions and paths themselves", s.key), s.key)
		}
	}
	return nil
}
