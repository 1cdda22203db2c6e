package cluster

import (
	"context"
	"crypto/aes"
	"crypto/cipher"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/onelease/onelease/balancer/cluster/clusterpb"
	"github.com/onelease/onelease/balancer/keystore"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/lib/atomicfile"
	"github.com/onelease/onelease/internal/lib/quietlog"
	"github.com/onelease/onelease/internal/ownrouter/ctlwire"
)

// The keys of an added Destination are never in Raft. Each balancer stores them in
// destinations/B32.sealed, encrypted under a key derived from the first Destination's, and fetches
// missing files from the other balancers. A locked balancer can store and pass on the files, but
// cannot open them.
//
// A file is a format byte, a random nonce, and the private key file encrypted with AES-256-GCM. The
// Destination's hash is the associated data.

const (
	destinationsName = "destinations"
	sealedSuffix     = ".sealed"
	sealedFormat     = 1
	sealPurpose      = "onelease: seal of the keys of added Destinations, version 1"
	// maxFetch is the maximum number of keys in one FetchKeys request.
	maxFetch = 128
)

var errSealedKeys = errors.New("the sealed keys are damaged, or belong to another Destination or cluster")

func newKeyAEAD(first *i2p.Keys) (cipher.AEAD, error) {
	key := ctlwire.Derive(first, sealPurpose)
	defer clear(key[:])
	block, err := aes.NewCipher(key[:])
	if err != nil {
		return nil, err
	}
	return cipher.NewGCMWithRandomNonce(block)
}

func sealKeys(first, keys *i2p.Keys) ([]byte, error) {
	aead, err := newKeyAEAD(first)
	if err != nil {
		return nil, err
	}
	plain, hash := keys.Bytes(), keys.Destination.Hash()
	defer clear(plain)
	return aead.Seal([]byte{sealedFormat}, nil, plain, hash[:]), nil
}

func openKeys(first *i2p.Keys, hash i2p.Hash, sealed []byte) (*i2p.Keys, error) {
	aead, err := newKeyAEAD(first)
	if err != nil {
		return nil, err
	}
	if len(sealed) == 0 || sealed[0] != sealedFormat {
		return nil, errSealedKeys
	}
	plain, err := aead.Open(nil, nil, sealed[1:], hash[:])
	if err != nil {
		return nil, errSealedKeys
	}
	defer clear(plain)
	return i2p.ParseKeys(plain)
}

// A keyDir is the directory of a balancer's sealed keys.
type keyDir string

func keyDirOf(dir string) keyDir { return keyDir(filepath.Join(dir, destinationsName)) }

func (k keyDir) path(hash i2p.Hash) string {
	return filepath.Join(string(k), hash.Base32()+sealedSuffix)
}

func (k keyDir) read(hash i2p.Hash) ([]byte, error) { return os.ReadFile(k.path(hash)) }

func (k keyDir) write(hash i2p.Hash, sealed []byte) error {
	if err := os.MkdirAll(string(k), 0o700); err != nil {
		return err
	}
	return atomicfile.Replace(k.path(hash), sealed, 0o600)
}

func (k keyDir) list() map[i2p.Hash]bool {
	entries, _ := os.ReadDir(string(k)) // the directory is missing until a Destination is added
	hashes := map[i2p.Hash]bool{}
	for _, entry := range entries {
		if name, ok := strings.CutSuffix(entry.Name(), sealedSuffix); ok {
			if hash, err := i2p.ParseBase32(name); err == nil {
				hashes[hash] = true
			}
		}
	}
	return hashes
}

func (n *Node) wakeSync() {
	select {
	case n.syncNow <- struct{}{}:
	default:
	}
}

// followDestinations keeps the key files and the running Destinations in sync with the replicated
// state.
func (n *Node) followDestinations() {
	ticker := time.NewTicker(checkInterval)
	defer ticker.Stop()
	var failures quietlog.Repeats
	for {
		keysChanged, elected := n.memory.Changed(), n.store.LeaderChanged()
		n.changeMu.Lock()
		missing, unused := n.reconcileLocked()
		n.changeMu.Unlock()
		if err := errors.Join(n.fetchKeys(missing), n.deleteKeys(unused)); err != nil && n.ctx.Err() == nil {
			n.cfg.Logger.Log(n.ctx, failures.Level(), "cannot sync the keys of added Destinations; retrying", "err", err)
		}
		select {
		case <-n.ctx.Done():
			return
		case <-keysChanged:
		case <-elected:
		case <-n.syncNow:
		case <-ticker.C:
		}
	}
}

// reconcileLocked starts and stops Destinations to match the replicated state. It returns the
// Destinations that lack a usable key file, and the key files that the state does not list. The
// caller must hold n.changeMu.
func (n *Node) reconcileLocked() (missing, unused []i2p.Hash) {
	state, files := n.store.State(), n.keyDir.list()
	first, unlocked := n.memory.Keys()
	running := maps.Clone(*n.added.Load())
	for hash, d := range running {
		if !unlocked || state.Destination(hash).Name != d.name {
			d.stop()
			delete(running, hash)
		}
	}
	for _, hash := range state.Added() {
		stored := files[hash]
		delete(files, hash)
		if stored && unlocked && running[hash] == nil {
			d, err := n.startAdded(first, state.Destination(hash).Name, hash)
			if stored = err == nil; stored {
				running[hash] = d
			}
		}
		if !stored {
			missing = append(missing, hash)
		}
	}
	n.added.Store(&running)
	return missing, slices.Collect(maps.Keys(files))
}

// startAdded opens the keys of an added Destination and starts its balancer and election.
func (n *Node) startAdded(first *i2p.Keys, name string, hash i2p.Hash) (*destination, error) {
	sealed, err := n.keyDir.read(hash)
	if err != nil {
		return nil, err
	}
	keys, err := openKeys(first, hash, sealed)
	if err != nil {
		return nil, err
	}
	memory := keystore.NewMemory(hash)
	if err := memory.Set(keys); err != nil {
		return nil, err
	}
	store := &scopedStore{Store: n.store, hash: hash, leading: make(chan bool, 1)}
	d := n.newDestination(name, hash, store, memory)
	n.running.Go(func() { store.watch(d.ctx) })
	n.running.Go(d.owners.run)
	n.running.Go(func() {
		defer memory.Lock()
		for d.ctx.Err() == nil {
			if d.lead(keys, nil) != nil {
				n.wait(d.ctx.Done())
			}
		}
	})
	return d, nil
}

// fetchKeys asks the other balancers for missing key files, starting with the leader.
func (n *Node) fetchKeys(missing []i2p.Hash) error {
	if len(missing) == 0 {
		return nil
	}
	addrs := n.addresses()[1:]
	if leader := n.store.Leader(); leader.ID != "" && !leader.Self {
		addrs = append([]string{leader.Addr}, addrs...)
	}
	var errs []error
	for _, addr := range addrs {
		var stillMissing []i2p.Hash
		for batch := range slices.Chunk(missing, maxFetch) {
			reply, err := n.requestKeys(addr, batch)
			errs = append(errs, err)
			for i, hash := range batch {
				if i >= len(reply.GetSealed()) || len(reply.GetSealed()[i]) == 0 {
					stillMissing = append(stillMissing, hash)
				} else if err := n.storeKeys(hash, reply.GetSealed()[i]); err != nil {
					stillMissing, errs = append(stillMissing, hash), append(errs, err)
				} else {
					n.wakeSync()
				}
			}
		}
		if missing = stillMissing; len(missing) == 0 {
			return nil
		}
	}
	return errors.Join(append(errs, fmt.Errorf("no usable keys for %d Destinations, such as %s", len(missing), missing[0].Base32()))...)
}

// storeKeys writes a key file, after checking it if this balancer is unlocked.
func (n *Node) storeKeys(hash i2p.Hash, sealed []byte) error {
	if first, unlocked := n.memory.Keys(); unlocked {
		if _, err := openKeys(first, hash, sealed); err != nil {
			return fmt.Errorf("%s: %w", hash.Base32(), err)
		}
	}
	return n.keyDir.write(hash, sealed)
}

func (n *Node) requestKeys(addr string, hashes []i2p.Hash) (*clusterpb.FetchKeysReply, error) {
	ctx, cancel := context.WithTimeout(n.ctx, requestTimeout)
	defer cancel()
	conn, err := n.client().To(addr)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	request := &clusterpb.FetchKeysRequest{}
	for _, hash := range hashes {
		request.Hashes = append(request.Hashes, hash[:])
	}
	reply, err := conn.FetchKeys(ctx, request)
	if err != nil {
		return nil, fmt.Errorf("balancer %s: %w", addr, plainError(err))
	}
	return reply, nil
}

// deleteKeys deletes the key files that the leader confirms to be unused. The local state is not
// enough: it lags behind while the log is replayed.
func (n *Node) deleteKeys(candidates []i2p.Hash) error {
	leader := n.store.Leader()
	if len(candidates) == 0 || leader.ID == "" {
		return nil
	}
	candidates = candidates[:min(len(candidates), maxFetch)]
	if leader.Self {
		n.changeMu.Lock()
		defer n.changeMu.Unlock()
		unused, err := n.unusedLocked(n.ctx, candidates)
		return errors.Join(err, n.keyDir.remove(unused))
	}
	reply, err := n.requestKeys(leader.Addr, candidates)
	return errors.Join(err, n.keyDir.remove(slices.DeleteFunc(candidates, func(hash i2p.Hash) bool {
		return !slices.ContainsFunc(reply.GetUnused(), func(b []byte) bool { return slices.Equal(b, hash[:]) })
	})))
}

func (k keyDir) remove(hashes []i2p.Hash) error {
	var errs []error
	for _, hash := range hashes {
		if err := atomicfile.Remove(k.path(hash)); !errors.Is(err, fs.ErrNotExist) {
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}

// unusedLocked returns the hashes that the cluster does not serve. The barrier proves that this
// balancer still leads, and settles any command with an uncertain outcome.
func (n *Node) unusedLocked(ctx context.Context, hashes []i2p.Hash) ([]i2p.Hash, error) {
	served := func(hash i2p.Hash) bool { return n.store.State().Destination(hash).Name != "" }
	if hashes = slices.DeleteFunc(slices.Clone(hashes), served); len(hashes) == 0 {
		return nil, nil
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	if err := n.store.Barrier(ctx); err != nil {
		return nil, err
	}
	return slices.DeleteFunc(hashes, served), nil
}
