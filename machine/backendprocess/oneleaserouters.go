package backendprocess

import (
	"errors"

	"github.com/onelease/onelease/internal/tomlconf"
	"github.com/onelease/onelease/machine/routers"
)

func (c *Config) checkOneleaseRouters() error {
	switch {
	case len(c.Frontends) > 0:
		return tomlconf.At(errors.New("frontends of stock routers cannot be combined with Onelease routers: a LeaseSet can list only one kind; choose one"), "own-router")
	case c.Dir == "":
		return tomlconf.At(errors.New("--router with --keys: a backend on Onelease routers is part of a cluster, and needs a --dir from onelease cluster join; without a cluster use onelease up"), "own-router")
	case c.Weight != 0 && c.SAM == "":
		return tomlconf.At(errors.New("--weight without --sam: on Onelease routers one backend then serves all visitors; give each backend a --sam"), "weight")
	}
	return routers.CheckOwn(c.OwnRouters)
}
