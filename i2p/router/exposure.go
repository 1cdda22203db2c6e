package router

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/atomicfile"
)

// An SSU2Mode selects how a router uses the UDP transport.
type SSU2Mode string

// The modes. The default, "", is SSU2Introducers, except for a router without an address whose
// directory was created by a version without SSU2, which uses SSU2Outbound.
const (
	// SSU2Introducers accepts sessions, through introducers unless a UDP port is published.
	SSU2Introducers SSU2Mode = "introducers"
	// SSU2Outbound only dials.
	SSU2Outbound SSU2Mode = "outbound"
	// SSU2Off opens no UDP socket. Almost no other router lacks SSU2, so this one stands out.
	SSU2Off SSU2Mode = "off"
)

// Check returns an error if the mode is unknown, or is incompatible with Config.AutoAddress.
func (m SSU2Mode) Check(autoAddress bool) error {
	switch m {
	case "", SSU2Introducers:
		return nil
	case SSU2Outbound, SSU2Off:
		if autoAddress {
			return fmt.Errorf("ssu2 %q cannot detect the address: remove one of the two settings", m)
		}
		return nil
	}
	return fmt.Errorf("ssu2 %q: want introducers, outbound or off", m)
}

// An Exposure describes who can learn a router's IP address from its hash.
type Exposure string

// The exposures, in increasing order.
const (
	ExposureEdge        Exposure = "edge"        // nobody: the network meets only the edge
	ExposureOutbound    Exposure = "outbound"    // the routers that it dials
	ExposureIntroducers Exposure = "introducers" // also any router that dials it
	ExposureAuto        Exposure = "auto"        // public while the router is reachable, otherwise as with introducers
	ExposurePublished   Exposure = "published"   // public
)

// introducersName is the file that marks an identity as created with introducers as the default.
// If it is missing, damaged or names another identity, the router exposes less, never more.
const introducersName = "introducers"

func allowIntroducers(dir string, router i2p.Hash) error {
	return atomicfile.Replace(filepath.Join(dir, introducersName), []byte(i2p.Base64.EncodeToString(router[:])+"\n"), 0o600)
}

func allowsIntroducers(dir string, router i2p.Hash) bool {
	b, err := os.ReadFile(filepath.Join(dir, introducersName))
	return err == nil && strings.TrimSpace(string(b)) == i2p.Base64.EncodeToString(router[:])
}

func (c *Config) checkExposure() error {
	switch {
	case c.AutoAddress && len(c.Addresses) > 0:
		return errors.New("set AutoAddress or Addresses, not both")
	case !c.hasUDP() && c.needsSSU2():
		return errors.New("the sockets of this Network have no UDP, which SSU2 and AutoAddress need")
	}
	for _, a := range c.Listen {
		if c.AutoAddress && a.Port() == 0 {
			return fmt.Errorf("listen address %v has no port, which AutoAddress needs", a)
		}
		if err := checkPort(a.Port()); err != nil && c.AutoAddress && c.strict() {
			return err
		}
	}
	return c.SSU2.Check(c.AutoAddress)
}

// needsSSU2 reports whether the operator has asked for SSU2 explicitly.
func (c *Config) needsSSU2() bool { return c.AutoAddress || (c.SSU2 != "" && c.SSU2 != SSU2Off) }

// ssu2Mode resolves the default.
func (c *Config) ssu2Mode(router i2p.Hash) SSU2Mode {
	switch {
	case c.SSU2 != "":
		return c.SSU2
	case !c.hasUDP():
		return SSU2Off
	case len(c.Addresses) > 0 || c.AutoAddress || allowsIntroducers(c.Dir, router):
		return SSU2Introducers
	}
	return SSU2Outbound
}

func (c *Config) exposure(mode SSU2Mode) Exposure {
	switch {
	case c.Edge != "":
		return ExposureEdge
	case len(c.Addresses) > 0:
		return ExposurePublished
	case c.AutoAddress:
		return ExposureAuto
	case mode == SSU2Introducers:
		return ExposureIntroducers
	}
	return ExposureOutbound
}
