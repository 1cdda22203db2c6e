// Package routers parses the settings of a router from a --router flag or a role's file: its I2CP
// address, its roles, and how it reads i2cp.dontPublishLeaseSet. The commands that connect to
// routers share it.
//
// This package is unsupported: any release may change, move or delete it.
package routers

import (
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/cluster/dialer"
	"github.com/onelease/onelease/frontend"
	"github.com/onelease/onelease/internal/tomlconf"
	"github.com/onelease/onelease/internal/userfile"
)

// The roles of a router, as in onelease.Router.
const (
	Member    = "member"
	Publisher = "publisher"
	Refuge    = "refuge"
)

// A Router holds the settings of one of the operator's routers. The tags describe the keys: see
// tomlkeys.Key.
type Router struct {
	Name    string `toml:"name" example:"a" shown:"yes" comment:"name of the router"`
	Address string `toml:"address" value:"host:port" example:"127.0.0.1:7654" shown:"yes" comment:"host:port of its I2CP listener, on this machine"`
	// Roles are Member, Publisher or both, or Refuge. The default is Member, or both for a single
	// router.
	Roles []string `toml:"roles" example:"member" comment:"member (the default), publisher, both, or refuge; a single router is both"`
	// DontPublish is how it reads i2cp.dontPublishLeaseSet.
	DontPublish string `toml:"dont-publish" default:"normal" comment:"how an unknown router reads i2cp.dontPublishLeaseSet: normal, inverted or auto"`
	// User and PasswordFile are for Java I2P with i2cp.auth.
	User         string `toml:"user" example:"onelease" comment:"user for Java I2P with i2cp.auth"`
	PasswordFile string `toml:"password-file" value:"file" example:"/etc/onelease/i2cp-password" comment:"file with that user's password, mode 0600"`
}

// edgeHint ends an error for a flag value that may have been meant as an edge.
const edgeHint = "or for an edge, NAME=DIR with the existing data directory of an i2pd"

// addressError returns the error for a malformed I2CP address.
func addressError(address string) error {
	return fmt.Errorf("address %q: want host:port of its I2CP, such as 127.0.0.1:7654", address)
}

// Parse parses a flag value: "NAME=HOST:PORT", optionally followed by comma-separated roles and the
// router's handling of i2cp.dontPublishLeaseSet.
func Parse(text string) (Router, error) {
	words := strings.Split(text, ",")
	var r Router
	var ok bool
	r.Name, r.Address, ok = strings.Cut(words[0], "=")
	if !ok {
		return r, fmt.Errorf("router %q: want NAME=HOST:PORT, such as a=127.0.0.1:7654, and after commas %s, %s or %s; %s", text, Member, Publisher, Refuge, edgeHint)
	}
	if !strings.Contains(r.Address, ":") {
		return r, fmt.Errorf("router %q: %w; %s", r.Name, addressError(r.Address), edgeHint)
	}
	for _, word := range words[1:] {
		switch word {
		case Member, Publisher, Refuge:
			r.Roles = append(r.Roles, word)
		case string(frontend.Normal), string(frontend.Inverted), string(frontend.Auto):
			r.DontPublish = word
		default:
			return r, fmt.Errorf("router %q: %q is not a role: want %s, %s or %s, or normal, inverted or auto for how it reads i2cp.dontPublishLeaseSet",
				text, word, Member, Publisher, Refuge)
		}
	}
	return r, nil
}

// Complete fills in the default roles and validates each router. If others is set, the setup has
// further routers, so a lone router in all does not get both roles by default. Errors carry the
// invalid configuration key; see tomlconf.At.
func Complete(all []Router, others bool) error {
	if len(all) == 1 && !others && len(all[0].Roles) == 0 {
		all[0].Roles = []string{Member, Publisher}
	}
	for i := range all {
		if key, err := all[i].check(); err != nil {
			return tomlconf.At(fmt.Errorf("router %q: %w", all[i].Name, err), "router", i, key)
		}
	}
	return nil
}

// CheckNear returns an error for the first router that is not on this machine, because I2CP is not
// encrypted.
func CheckNear(all []Router) error {
	for i, r := range all {
		if !dialer.Loopback(r.Address) {
			return tomlconf.At(fmt.Errorf("router %q: %s is not on this machine, so keys would cross the network unencrypted: run onelease frontend on the router's machine", r.Name, r.Address), "router", i, "address")
		}
	}
	return nil
}

// Count returns the number of routers with each role.
func Count(all []Router) map[string]int {
	count := map[string]int{}
	for _, r := range all {
		for _, role := range r.Roles {
			count[role]++
		}
	}
	return count
}

// CheckRoles returns an error if there is no member or no publisher. The message refers to subject,
// such as "the site".
func CheckRoles(count map[string]int, subject string) error {
	switch {
	case count[Member] == 0:
		return tomlconf.At(errors.New("no router is a member, so none would serve visitors: add the role to one"), "router")
	case count[Publisher] == 0:
		return tomlconf.At(fmt.Errorf("no router is a publisher, so visitors could not find %s: add the role to one, preferably a small, dedicated router", subject), "router")
	}
	return nil
}

// ErrName describes the valid names of routers and nodes: see frontend.ValidName.
var ErrName = errors.New(`want a name of 1 to 64 of a-z, 0-9, ".", "_" and "-"`)

var errCredentials = errors.New("user and password-file: give both, or neither")

// check validates r and fills in its default role. It returns the invalid key with the error.
func (r *Router) check() (key string, err error) {
	if len(r.Roles) == 0 {
		r.Roles = []string{Member}
	}
	for _, role := range r.Roles {
		if role != Member && role != Publisher && role != Refuge {
			return "roles", fmt.Errorf("%q is not a role: want %s, %s or %s", role, Member, Publisher, Refuge)
		}
	}
	quirks := []string{"", string(frontend.Normal), string(frontend.Inverted), string(frontend.Auto)}
	_, _, err = net.SplitHostPort(r.Address)
	switch {
	case r.Name == "":
		return "name", errors.New("name is not set: give the router a name")
	case !frontend.ValidName(r.Name):
		return "name", ErrName
	case err != nil:
		return "address", addressError(r.Address)
	case !slices.Contains(quirks, r.DontPublish):
		return "dont-publish", fmt.Errorf("dont-publish %q: want normal, inverted or auto", r.DontPublish)
	case r.User == "" && r.PasswordFile != "":
		return "password-file", errCredentials
	case r.User != "" && r.PasswordFile == "":
		return "user", errCredentials
	}
	return "", nil
}

// Has reports whether r has the role.
func (r *Router) Has(role string) bool { return slices.Contains(r.Roles, role) }

// Open reads r's password file, and converts r to a router for onelease.Config.
func (r *Router) Open() (onelease.Router, error) {
	opened := onelease.Router{
		Name:        r.Name,
		Addr:        r.Address,
		Member:      r.Has(Member),
		Publisher:   r.Has(Publisher),
		Refuge:      r.Has(Refuge),
		DontPublish: frontend.Quirk(r.DontPublish),
		User:        r.User,
	}
	if r.PasswordFile == "" {
		return opened, nil
	}
	var err error
	opened.Password, err = userfile.ReadSecret(r.PasswordFile, "password")
	if err != nil {
		return opened, fmt.Errorf("router %s: password: %w", r.Name, err)
	}
	return opened, nil
}
