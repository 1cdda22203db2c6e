// Package samport turns an operator's settings into the sockets, users and certificate of a SAM bridge.
// "onelease sam" opens a Port for a bridge of its own, and Service is the built-in service sam, which
// opens one for a site. The bridge itself is package plugins/sambridge.
//
//	port, err := samport.New(settings)
//	err = port.Listen(ctx, []string{samport.DefaultListen}, samport.DefaultUDP, "--")
//	config := port.Config(log)
//	config.Hosting = hosting
//	bridge, err := sambridge.New(config)
//
// This package is unsupported: any release may change, move or delete it.
package samport

import (
	"cmp"
	"fmt"
	"net"

	"github.com/onelease/onelease/cluster/dialer"
	"github.com/onelease/onelease/internal/tomlconf"
)

// The addresses at which SAM clients look for a bridge by default.
const (
	DefaultListen = "127.0.0.1:7656"
	DefaultUDP    = "127.0.0.1:7655"
	// NoUDP, as the value of the setting udp, disables the datagram port.
	NoUDP = "none"
)

// Default limits.
const (
	defaultSessions    = 1000
	defaultConnections = 16384
	defaultStreams     = 4096
)

// Settings are a bridge's authentication and limits.
type Settings struct {
	TLSCert string `toml:"tls-cert" value:"file" example:"/etc/onelease/sam.pem" comment:"PEM file with the certificate; all listeners then require TLS" reload:"yes"`
	TLSKey  string `toml:"tls-key" value:"file" example:"/etc/onelease/sam.key" comment:"PEM file with its key, which only its owner may read" reload:"yes"`
	// AllowPlain lets other machines connect without TLS.
	AllowPlain bool `toml:"allow-plain" default:"false" comment:"let other machines connect without TLS; only for an encrypted network"`
	// Users is the file of users and their passwords, which AUTH ADD and REMOVE change.
	Users string `toml:"users" value:"file" example:"/var/lib/onelease/sam.users" comment:"file of users, readable only by its owner; changed by onelease sam user and SAM's AUTH" reload:"yes"`
	Auth  bool   `toml:"auth" default:"false" comment:"ask for a password on the loopback too"`
	// ForwardAnywhere lets clients forward streams to any host, not only their own.
	ForwardAnywhere bool `toml:"forward-anywhere" default:"false" comment:"let clients forward streams to any host, not only their own"`
	// Apart makes the sessions of this bridge reach each other through the network, as they reach
	// others, instead of within the process.
	Apart bool `toml:"apart" default:"false" comment:"sessions of this bridge reach each other through the network, not within the process"`
	// MaxSessions limits the total number of Destinations. MaxSessionsPerUser limits the
	// Destinations of one user, and defaults to MaxSessions. MaxConnections limits client
	// connections, including streams. MaxStreams limits the streams of one session. Zero means the
	// default.
	MaxSessions        int `toml:"max-sessions" default:"1000" comment:"maximum number of sessions"`
	MaxSessionsPerUser int `toml:"max-sessions-per-user" example:"10" comment:"maximum sessions per user; max-sessions by default"`
	MaxConnections     int `toml:"max-connections" default:"16384" comment:"maximum client connections, including streams"`
	MaxStreams         int `toml:"max-streams" default:"4096" comment:"maximum streams per session"`
}

// SetDefaults sets zero limits to their defaults.
func (s *Settings) SetDefaults() {
	s.MaxSessions = cmp.Or(s.MaxSessions, defaultSessions)
	s.MaxConnections = cmp.Or(s.MaxConnections, defaultConnections)
	s.MaxStreams = cmp.Or(s.MaxStreams, defaultStreams)
}

// Check validates the settings for a bridge with the given addresses. It reads no file. Errors put
// prefix before the name of a setting: "--" if it is a flag.
func (s *Settings) Check(listen []string, udp, prefix string) error {
	for _, addr := range listen {
		if err := s.checkListen(addr, prefix); err != nil {
			return tomlconf.At(err, "listen")
		}
	}

	unpaired := fmt.Errorf("%stls-cert and %[1]stls-key: give both, or neither", prefix)
	switch {
	case s.TLSCert != "" && s.TLSKey == "":
		return tomlconf.At(unpaired, "tls-cert")
	case s.TLSCert == "" && s.TLSKey != "":
		return tomlconf.At(unpaired, "tls-key")
	case s.Auth && s.Users == "":
		return tomlconf.At(fmt.Errorf("%sauth needs users: give %[1]susers", prefix), "auth")
	case udp != NoUDP && !dialer.Loopback(udp):
		return tomlconf.At(fmt.Errorf("udp %s: SAM does not authenticate datagrams, so it must be on the loopback, such as %s, or %q", udp, DefaultUDP, NoUDP), "udp")
	}
	return s.checkLimits()
}

func (s *Settings) checkListen(addr, prefix string) error {
	switch _, _, err := net.SplitHostPort(addr); {
	case err != nil:
		return fmt.Errorf("listen %q: want host:port, such as %s", addr, DefaultListen)
	case dialer.Loopback(addr):
		return nil
	case s.TLSCert == "" && !s.AllowPlain:
		return fmt.Errorf("listen %s: other machines could connect, and passwords and keys would cross the network unencrypted; give %stls-cert and %[2]stls-key, or listen on 127.0.0.1", addr, prefix)
	case s.Users == "":
		return fmt.Errorf("listen %s: clients from other machines need a password, and there are no users: give %susers", addr, prefix)
	}
	return nil
}

func (s *Settings) checkLimits() error {
	for _, limit := range []struct {
		name  string
		value int
	}{
		{"max-sessions", s.MaxSessions}, {"max-sessions-per-user", s.MaxSessionsPerUser},
		{"max-connections", s.MaxConnections}, {"max-streams", s.MaxStreams},
	} {
		if limit.value < 0 {
			return tomlconf.At(fmt.Errorf("%s %d: want 1 or more, or 0 for the default", limit.name, limit.value), limit.name)
		}
	}
	return nil
}
