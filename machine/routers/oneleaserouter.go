package routers

import (
	"context"
	"fmt"
	"net"
	"os"
	"strings"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/frontend"
	"github.com/onelease/onelease/i2p/router/link"
	"github.com/onelease/onelease/internal/tomlconf"
)

// An Own is an Onelease router that runs in a separate "onelease router" process. The struct tags
// describe the configuration keys; see tomlkeys.Key.
type Own struct {
	Name   string `toml:"name" example:"a" shown:"yes" comment:"name of the router"`
	Access string `toml:"access" value:"file" example:"/var/lib/onelease/router/router.access" shown:"yes" comment:"access file that onelease router has written"`
}

// Inside is the --router value that selects an embedded Onelease router. It is also that router's
// default name.
const Inside = "own"

// ParseOwn parses "NAME=FILE" with the path of an access file, or "own" or "NAME=own", which leave
// Access empty. It reports false for any other text, such as a stock router.
func ParseOwn(text string) (r Own, ok bool) {
	if text == Inside {
		return Own{Name: Inside}, true
	}
	name, value, _ := strings.Cut(text, "=")
	switch {
	case value == Inside:
		return Own{Name: name}, true
	case strings.ContainsRune(value, '/') || strings.HasSuffix(value, ".access") || isFile(value):
		return Own{Name: name, Access: value}, true
	}
	return r, false
}

func isFile(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.Mode().IsRegular() && !strings.Contains(path, ":")
}

// CheckOwn checks that the routers have valid names and access files. Errors are located at the key
// "own-router": see tomlconf.At.
func CheckOwn(all []Own) error {
	names := map[string]bool{}
	for i, r := range all {
		switch {
		case !frontend.ValidName(r.Name):
			return tomlconf.At(fmt.Errorf(`router %q: want a name of 1 to 64 of a-z, 0-9, ".", "_" and "-"`, r.Name), "own-router", i, "name")
		case names[r.Name]:
			return tomlconf.At(fmt.Errorf("two routers are named %q: give one of them another name", r.Name), "own-router", i, "name")
		case r.Access == "":
			return tomlconf.At(fmt.Errorf("router %q has no access file: run onelease router, and give the file that it writes with --router %s=FILE", r.Name, r.Name), "own-router", i, "access")
		}
		names[r.Name] = true
	}
	return nil
}

// Open converts r to a router for onelease.Config. The access file is read again for each
// connection, so that the router's key can be replaced without a restart.
func (r *Own) Open() (onelease.Router, error) {
	access, err := link.ReadAccess(r.Access)
	if err != nil {
		return onelease.Router{}, fmt.Errorf("router %s: %w", r.Name, err)
	}
	path := r.Access
	dial := func(ctx context.Context) (net.Conn, error) {
		if current, err := link.ReadAccess(path); err == nil {
			return current.Dial(ctx)
		}
		return access.Dial(ctx)
	}
	return onelease.Router{Name: r.Name, Own: &onelease.OwnRouter{Dial: dial, HasEdge: access.HasEdge}}, nil
}
