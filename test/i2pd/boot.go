package i2pd

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"golang.org/x/sync/errgroup"
)

// pollInterval is how often the state of a router process is polled.
const pollInterval = 100 * time.Millisecond

// identityAttempts is how often makeIdentity runs a router before it gives up.
const identityAttempts = 3

// errNotYet is returned by a poll when nothing is wrong, but the router needs more time.
var errNotYet = errors.New("not yet")

// boot starts every router twice. The first run only generates keys and a router.info. The routers
// are then introduced to each other, so that they need not reseed, and are started again.
func (n *Network) boot(ctx context.Context) error {
	if err := n.forEachRouter(func(r *Router) error { return r.makeIdentity(ctx) }); err != nil {
		return err
	}
	if err := n.shareRouterInfos(); err != nil {
		return err
	}
	if err := n.forEachRouter((*Router).Start); err != nil {
		return err
	}
	return n.awaitReady(ctx, n.routers...)
}

func (n *Network) forEachRouter(do func(*Router) error) error {
	var group errgroup.Group
	for _, r := range n.routers {
		group.Go(func() error { return do(r) })
	}
	return group.Wait()
}

// makeIdentity gives the router its keys and a router.info. i2pd rewrites that file in place, so killing
// it can leave the file empty. Its next run then writes a new one.
func (r *Router) makeIdentity(ctx context.Context) error {
	for range identityAttempts {
		if err := r.runUntilListening(ctx); err != nil {
			return err
		}
		info, err := os.ReadFile(r.infoPath())
		if err != nil {
			return err
		}
		if len(info) > 0 {
			return r.markReachable()
		}
	}
	return fmt.Errorf("%s left an empty router.info in %d runs", r, identityAttempts)
}

// runUntilListening runs the router until it opens its I2CP server, which it does after writing its router.info.
func (r *Router) runUntilListening(ctx context.Context) error {
	if err := r.Start(); err != nil {
		return err
	}
	defer r.Kill()
	return r.Await(ctx, "generate its keys", func() error { return checkDialable(ctx, r.I2CPAddr()) })
}

// checkDialable returns nil if the TCP address accepts connections.
func checkDialable(ctx context.Context, addr string) error {
	var d net.Dialer
	conn, err := d.DialContext(ctx, "tcp", addr)
	if err == nil {
		conn.Close()
	}
	return err
}

// shareRouterInfos puts every router.info into every router's netDb.
func (n *Network) shareRouterInfos() error {
	for _, r := range n.routers {
		info, err := r.RouterInfo()
		if err != nil {
			return err
		}
		r.hash, err = identHash(info)
		if err != nil {
			return fmt.Errorf("parse router.info of %s: %w", r, err)
		}
	}
	infos, err := n.RouterInfos()
	if err != nil {
		return err
	}
	for _, r := range n.routers {
		for i, info := range slices.Concat(infos, n.strangers) {
			if i == r.index {
				continue
			}
			if err := r.storeRouterInfo(i, info); err != nil {
				return fmt.Errorf("add RouterInfo to the netDb of %s: %w", r, err)
			}
		}
	}
	return nil
}

// RouterInfos returns the latest RouterInfo of each router. Another router needs them to
// join the network.
func (n *Network) RouterInfos() ([][]byte, error) {
	var infos [][]byte
	for _, r := range n.routers {
		info, err := r.RouterInfo()
		if err != nil {
			return nil, err
		}
		infos = append(infos, info)
	}
	return infos, nil
}

// storeRouterInfo stores a router.info in the router's netDb. i2pd reads the files there regardless
// of their names.
func (r *Router) storeRouterInfo(index int, info []byte) error {
	dir := filepath.Join(r.dir, "netDb", "rA")
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(dir, "routerInfo-"+strconv.Itoa(index)+".dat"), info, 0o600)
}

// identHash returns the hash of the router identity at the start of a router.info. The identity
// consists of 384 bytes of keys and a certificate: a 1-byte type, a 2-byte length and the payload
// (common structures, "RouterIdentity").
func identHash(info []byte) (hash [32]byte, err error) {
	const keys, head = 384, 387
	if len(info) < head {
		return hash, fmt.Errorf("router identity has only %d bytes", len(info))
	}
	size := head + int(binary.BigEndian.Uint16(info[keys+1:]))
	if size > len(info) {
		return hash, fmt.Errorf("router identity of %d bytes is truncated at %d", size, len(info))
	}
	return sha256.Sum256(info[:size]), nil
}
