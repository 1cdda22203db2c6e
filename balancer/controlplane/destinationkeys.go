package controlplane

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/onelease/onelease/balancer/keystore"
	"github.com/onelease/onelease/balancer/sealedkeys"
	"github.com/onelease/onelease/cluster/clusterpb"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/quietlog"
	"github.com/onelease/onelease/internal/syncs"
)

// Each balancer stores the keys of added Destinations as package sealedkeys describes, and fetches
// missing files from the other balancers. A locked balancer can store and pass on the files, but
// cannot open them.

// maxFetch is the maximum number of keys in one FetchKeys request.
const maxFetch = 128

func (n *Node) wakeSync() {
	syncs.Signal(n.syncNow)
}

// followDestinations keeps the key files and the running Destinations in sync with the replicated
// state.
func (n *Node) followDestinations() {
	ticker := time.NewTicker(checkInterval)
	defer ticker.Stop()
	var failures quietlog.Repeats
	for {
		keysChanged := n.memory.Changed()
		elected := n.store.LeaderChanged()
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
	state := n.store.State()
	files := n.keyDir.List()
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
	sealed, err := n.keyDir.Read(hash)
	if err != nil {
		return nil, err
	}
	keys, err := sealedkeys.Open(first, hash, sealed)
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
					stillMissing = append(stillMissing, hash)
					errs = append(errs, err)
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
		if _, err := sealedkeys.Open(first, hash, sealed); err != nil {
			return fmt.Errorf("%s: %w", hash.Base32(), err)
		}
	}
	return n.keyDir.Write(hash, sealed)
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
		return errors.Join(err, n.keyDir.Remove(unused))
	}
	reply, err := n.requestKeys(leader.Addr, candidates)
	return errors.Join(err, n.keyDir.Remove(slices.DeleteFunc(candidates, func(hash i2p.Hash) bool {
		return !slices.ContainsFunc(reply.GetUnused(), func(b []byte) bool { return slices.Equal(b, hash[:]) })
	})))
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
