package site

import (
	"fmt"

	"github.com/onelease/onelease/internal/lib/tomlconf"
)

// Visitors has the settings for serving many visitors. Zero is the default. All but MaxStreams need
// Onelease routers.
type Visitors struct {
	// MaxStreams bounds the open streams of each backend: 20,000.
	MaxStreams int `toml:"max-streams" example:"40000" comment:"limit of open streams; 20000 by default"`
	// MaxSessions bounds the encrypted sessions: 50,000.
	MaxSessions int `toml:"max-sessions" example:"100000" comment:"on Onelease routers, limit of encrypted sessions; 50000 by default"`
	// MaxHandshakes bounds the key exchanges per second, of which a new visitor takes one or two: 1,000.
	MaxHandshakes int `toml:"max-handshakes" example:"4000" comment:"on Onelease routers, limit of key exchanges per second; 1000 by default"`
	// NoPathSelection is that of endpoint.Config.
	NoPathSelection bool `toml:"no-path-selection" default:"false" comment:"on Onelease routers, never move slow transfers to faster tunnels"`
}

// Validate returns an error for the first setting that is invalid, or has no effect on this kind of router.
func (v Visitors) Validate(ownRouters bool) error {
	for _, s := range []struct {
		key     string
		value   int
		ownOnly bool
	}{
		{"max-streams", v.MaxStreams, false},
		{"max-sessions", v.MaxSessions, v.MaxSessions != 0},
		{"max-handshakes", v.MaxHandshakes, v.MaxHandshakes != 0},
		{"no-path-selection", 0, v.NoPathSelection},
	} {
		if s.value < 0 {
			return tomlconf.At(fmt.Errorf("%s is %d: want a positive number", s.key, s.value), s.key)
		}
		if s.ownOnly && !ownRouters {
			return tomlconf.At(fmt.Errorf("%s needs Onelease routers: stock routers manage sessions and paths themselves", s.key), s.key)
		}
	}
	return nil
}
