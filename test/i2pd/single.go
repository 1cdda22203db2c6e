package i2pd

import (
	"context"
	"net/netip"
	"path/filepath"
	"testing"
)

// A RouterConfig describes a router outside of any Network.
type RouterConfig struct {
	Version   string     // as in Config
	Dir       string     // data directory; its base name names the router in messages
	Addr      netip.Addr // must exist in the network namespace that the router is started in
	Floodfill bool
	NoTransit bool
	Args      []string // extra i2pd arguments; they override the configuration file
}

// NewRouter prepares a router for a test that builds its own topology. The caller calls
// MakeIdentity, Learn and Start; the process runs in the network namespace of the calling thread
// and is killed when the test ends. Restart, OpenRemote and OpenStreams need a Network.
func NewRouter(tb testing.TB, cfg RouterConfig) *Router {
	tb.Helper()
	release, err := findVersion(cfg.Version)
	RequireThat(tb, func() error { return err })
	number := nextNumber()
	r := &Router{
		Process:   NewProcess(filepath.Base(cfg.Dir), filepath.Join(cfg.Dir, "i2pd.out")),
		number:    number,
		floodfill: cfg.Floodfill,
		killable:  cfg.NoTransit,
		release:   release,
		dir:       cfg.Dir,
		args:      cfg.Args,
		i2cp:      i2cpPort + number,
		addr:      netip.AddrPortFrom(cfg.Addr, uint16(transportPort+number)),
	}
	if err := r.writeConf(); err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() {
		r.Kill()
		r.ReportCrashes(tb)
	})
	return r
}

// MakeIdentity runs the router until it has keys, and returns its RouterInfo.
func (r *Router) MakeIdentity(ctx context.Context) ([]byte, error) {
	if err := r.makeIdentity(ctx); err != nil {
		return nil, err
	}
	return r.RouterInfo()
}

// Learn stores RouterInfos for the router's next start.
func (r *Router) Learn(infos [][]byte) error {
	for i, info := range infos {
		if err := r.storeRouterInfo(i, info); err != nil {
			return err
		}
	}
	return nil
}
