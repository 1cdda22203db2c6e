package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"path/filepath"

	"github.com/onelease/onelease/frontend"
	"github.com/onelease/onelease/i2p/router"
	"github.com/onelease/onelease/i2p/router/link"
	"github.com/onelease/onelease/internal/app/routers"
	"github.com/onelease/onelease/internal/app/upprocess"
	"github.com/onelease/onelease/internal/lib/tomlconf"
)

// ownRouter parses --router as an Onelease router, and reports whether the flag names one.
func (f *frontendFile) ownRouter() (upprocess.OwnRouter, bool) {
	r, own := upprocess.ParseOwnRouter(routers.Inside + "=" + f.Router)
	r.Addresses, r.SSU2, r.Bandwidth, r.Network = f.Addresses, f.SSU2, f.Bandwidth, f.Network
	r.EdgeAddress = f.EdgeAddress
	return r, own
}

// checkKind rejects settings that do not apply to the configured kind of router.
func (f *frontendFile) checkKind() error {
	r, isOwnRouter := f.ownRouter()
	embedded := isOwnRouter && r.Access == ""
	for _, setting := range []struct {
		key          string
		set, applies bool
	}{
		{"router-user", f.RouterUser != "", !isOwnRouter}, {"router-password-file", f.RouterPasswordFile != "", !isOwnRouter},
		{"member", f.Member, !isOwnRouter}, {"publisher", f.Publisher, !isOwnRouter}, {"refuge", f.Refuge, !isOwnRouter}, {"guests", f.Guests != "", !isOwnRouter},
		{"dont-publish", f.DontPublish != string(frontend.Normal), !isOwnRouter},
		{"allow-shorter-tunnels", f.AllowShorterTunnels, isOwnRouter},
		{"address", len(f.Addresses) > 0, embedded}, {"bandwidth", f.Bandwidth != 0, embedded}, {"network", f.Network != "", embedded},
		{"ssu2", f.SSU2 != "", embedded}, {"edge-address", f.EdgeAddress != "", r.Edge != ""}, {"allow-direct", f.AllowDirect, isOwnRouter && r.Edge == ""},
	} {
		if setting.set && !setting.applies {
			return tomlconf.At(fmt.Errorf("--%s does not apply to --router %s: leave it out", setting.key, f.Router), setting.key)
		}
	}
	if !isOwnRouter && f.Advertise == "" {
		return f.checkRouter()
	}
	if len(f.SAM) == 0 {
		return tomlconf.At(errors.New("--sam is not set: give the host:port at which backends reach this frontend"), "sam")
	}
	address := cmp.Or(f.Advertise, f.SAM[0])
	if host, _, err := net.SplitHostPort(address); err != nil || host == "" || net.ParseIP(host).IsUnspecified() {
		return tomlconf.At(fmt.Errorf("backends cannot connect to %q: give this machine's host:port with --sam or --advertise", address), "advertise")
	}
	if !isOwnRouter {
		return f.checkRouter()
	}
	return r.Check()
}

// openOwnRouter starts an embedded router, or prepares the connection to one.
func (f *frontendFile) openOwnRouter(cfg *frontend.Config) (io.Closer, error) {
	r, _ := f.ownRouter()
	opened, err := r.Open()
	if err != nil {
		return nil, err
	}
	own := &frontend.OwnConfig{Address: cmp.Or(f.Advertise, cfg.SAM[0].Addr().String()), AllowShorterTunnels: f.AllowShorterTunnels}
	own.HasEdge, own.AllowDirect = opened.Own.HasEdge, f.AllowDirect
	cfg.Router, cfg.Hybrid, cfg.Advertise = frontend.RouterConfig{Own: own}, nil, ""
	if opened.Own.Dial != nil {
		own.Link = link.Share(opened.Own.Dial)
		return own.Link, nil
	}
	config := opened.Own.Config
	config.Dir, config.Log = filepath.Join(f.Dir, "router"), cfg.Logger
	own.Embedded, err = router.Start(context.Background(), config)
	return own.Embedded, err
}
