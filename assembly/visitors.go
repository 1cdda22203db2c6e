package assembly

import (
	"fmt"

	"github.com/onelease/onelease/internal/tomlconf"
)

// Visitors mirrors onelease.Visitors. Its tags define the keys and flags of the commands.
type Visitors struct {
	MaxStreams      int  `toml:"max-streams" example:"40000" comment:"limit of open streams; 20000 by default"`
	MaxSessions     int  `toml:"max-sessions" example:"100000" comment:"on Onelease routers, limit of encrypted sessions; 50000 by default"`
	MaxHandshakes   int  `toml:"max-handshakes" example:"4000" comment:"on Onelease routers, limit of key exchanges per second; 1000 by default"`
	NoPathSelection bool `toml:"no-path-selection" default:"false" comment:"on Onelease routers, keep each visitor on one path instead of trying more and faster tunnels"`
	NoLoadShedding  bool `toml:"no-load-shedding" default:"false" comment:"accept new streams even while the site is overloaded, so that all pages wait longer"`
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
