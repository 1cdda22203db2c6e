package clustermember

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"slices"
	"sync/atomic"

	"github.com/onelease/onelease/assembly"
	"github.com/onelease/onelease/assembly/caretaker"
	"github.com/onelease/onelease/balancer/controlplane"
	"github.com/onelease/onelease/balancer/sealedkeys"
	"github.com/onelease/onelease/cluster/clusterpb"
	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/cluster/nodedir"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/cluster/privacy"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/userfile"
)

// A Backend serves one site on this machine.
type Backend struct {
	*assembly.Site
	machine *Machine
	config  Site
	dest    i2p.Destination
	gate    *gate
	// caretaker is nil without Site.ServeWithoutMajority.
	caretaker *caretaker.Caretaker
	// leader is the leader's status on stock routers, where backends do not receive it.
	leader atomic.Pointer[controlpb.Status]
}

// StartBackend starts the backend of a site, with the services, limits and share in spec. If the machine
// has not served the site before, StartBackend waits for the leader until ctx is done. It adds the
// site to the cluster unless another machine has done so.
func (m *Machine) StartBackend(ctx context.Context, s Site, spec assembly.Spec) (_ *Backend, err error) {
	if s.Privacy.Auth != "" && !m.cfg.OwnRouters {
		return nil, userfile.Mistake(privacy.ErrStockRouters)
	}
	m.membersMu.Lock()
	defer m.membersMu.Unlock()
	m.noteTunnels(s)
	spec.Keys, err = m.prepareBackend(ctx, s)
	if err != nil {
		return nil, err
	}
	dir := m.backendDir(s.Name)
	dest := spec.Keys.Destination
	if s.ServeWithoutMajority {
		spec.Caretaker, err = m.newCaretaker(s, spec.Keys, cmp.Or(spec.Logger, m.log))
		if err != nil {
			return nil, err
		}
	}
	if err := m.awaitPrivate(ctx, s, dest); err != nil {
		return nil, err
	}
	if err := m.markNamedKeys(s); err != nil {
		return nil, err
	}
	if _, err := m.addOwnBalancer(dir); err != nil {
		return nil, err
	}
	membership := *cmp.Or(spec.Cluster, &assembly.Cluster{})
	gate := newGate(m.port)
	membership.Dir = dir
	membership.Dial = gate.dial
	spec.Dir = s.Dir
	spec.Cluster = &membership
	spec.StockRouters = !m.cfg.OwnRouters
	if m.cfg.OwnRouters {
		spec.LeaderHeard = m.node.LeaderHeard
		spec.Cluster.SAM = m.info.Address
		spec.Cluster.Listen = func(string) (net.Listener, error) {
			return m.port.open(target{role: pki.Backend, name: m.info.Name, destination: m.scope(dest)}), nil
		}
	}
	b := &Backend{machine: m, config: s, dest: dest, gate: gate, caretaker: spec.Caretaker}
	b.Site, err = assembly.Start(spec)
	if err != nil {
		return nil, err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.backends[s.Name] = b
	return b, nil
}

// AddSite adds a site to the cluster as StartBackend does, without serving it yet.
func (m *Machine) AddSite(ctx context.Context, s Site) error {
	m.membersMu.Lock()
	defer m.membersMu.Unlock()
	m.noteTunnels(s)
	_, err := m.prepareBackend(ctx, s)
	return err
}

// noteTunnels records a site's settings, which the frontends need as soon as the site is added.
func (m *Machine) noteTunnels(s Site) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.sites[s.Name] = s.Tunnels
}

// prepareBackend returns a site's keys, and creates the directory of its backend if necessary.
func (m *Machine) prepareBackend(ctx context.Context, s Site) (*i2p.Keys, error) {
	dir := m.backendDir(s.Name)
	keys, err := m.servedKeys(dir)
	if err != nil {
		return nil, err
	}
	known := keys != nil && !m.isReplaced(s.Name, keys)
	if !known {
		if err := m.tendKeyCopies(ctx); err != nil { // deleted keys must not return
			return nil, err
		}
	}
	local, err := s.localKeys()
	if err != nil {
		return nil, explainKeys(err, m.info.Name)
	}
	switch {
	case known:
	case s.Name == cmp.Or(m.info.FirstSite, MainSite):
		keys = m.first
	default:
		if keys, err = m.findOrAdd(ctx, s, local); err != nil {
			return nil, err
		}
	}
	if local != nil && local.Destination.Hash() != keys.Destination.Hash() {
		return nil, errOtherKeys(s, keys.Destination.Hash(), local)
	}
	if known {
		return keys, nil
	}
	if err := m.addFormerState(ctx, s, keys); err != nil {
		return nil, err
	}
	if err := m.createMember(dir, pki.Backend, m.info.Name, keys.Destination, s.Name); err != nil {
		return nil, err
	}
	return keys, recordTunnels(dir, s.Tunnels) // a machine that begins to serve a site does not replace its policy
}

// isReplaced reports whether a site's keys were deleted, and its name was used again, while the machine was away.
func (m *Machine) isReplaced(name string, keys *i2p.Keys) bool {
	_, wasServed := m.state().Destinations[keys.Destination.Hash()]
	return wasServed && m.nameOf(keys.Destination.Hash()) == "" && m.HasSite(name)
}

// servedKeys returns the keys of the Destination that a backend's directory belongs to. It returns
// nil if there is no such directory, or if the balancer lacks the keys.
func (m *Machine) servedKeys(dir string) (*i2p.Keys, error) {
	if !isMemberDir(dir) {
		return nil, nil
	}
	info, err := nodedir.Read(dir)
	if err != nil {
		return nil, err
	}
	dest, err := info.ParseDestination()
	if err != nil {
		return nil, err
	}
	keys, err := m.keysOf(dest.Hash())
	if lacksKeys(err) {
		return nil, nil
	}
	return keys, err
}

// lacksKeys reports whether an error of keysOf means that the balancer must fetch the keys from another.
func lacksKeys(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, sealedkeys.ErrDamaged)
}

// findOrAdd returns the keys of the cluster's Destination with the site's name. If there is none, it
// adds one with the local keys, or with new ones if those are nil.
func (m *Machine) findOrAdd(ctx context.Context, s Site, local *i2p.Keys) (keys *i2p.Keys, err error) {
	candidate := local
	if candidate == nil {
		if candidate, err = i2p.GenerateKeys(); err != nil {
			return nil, err
		}
	}
	err = insist(ctx, func(ctx context.Context) error {
		hash, err := m.register(ctx, s, candidate)
		if err == nil {
			keys, err = m.keysOf(hash) // the balancer may still be fetching them
		}
		return err
	})
	switch {
	case errors.Is(err, userfile.ErrMistake):
		return nil, err
	case lacksKeys(err):
		return nil, pki.Damaged(fmt.Errorf("no other machine has sent the site's keys: %w", err), m.info.Name)
	case err != nil:
		return nil, fmt.Errorf("a new site needs the cluster's leader: %w", err)
	}
	if local == nil && keys.Destination.Hash() == candidate.Destination.Hash() {
		if err := m.keepGenerated(s, keys); err != nil {
			return nil, err
		}
		return keys, keyCopy{s.Dir, keys.Destination.Hash()}.mark()
	}
	return keys, nil
}

// register returns the hash of the Destination with the site's name, and first adds candidate under
// that name if there is none. If two machines do so concurrently, the leader refuses the second,
// which then finds the name in its next attempt.
func (m *Machine) register(ctx context.Context, s Site, candidate *i2p.Keys) (hash i2p.Hash, err error) {
	leader, err := m.dialLeader(ctx)
	if err != nil {
		return hash, err
	}
	defer leader.Close()
	all, err := leader.Destinations(ctx)
	if err != nil {
		return hash, controlplane.Plain(err)
	}
	if i := slices.IndexFunc(all, func(d *clusterpb.Destination) bool { return d.GetName() == s.Name }); i > 0 {
		return i2p.ParseBase32(all[i].GetAddress())
	}
	if i := slices.IndexFunc(all, func(d *clusterpb.Destination) bool { return d.GetAddress() == candidate.Destination.Base32() }); i >= 0 {
		name := all[i].GetName()
		if i == 0 {
			name = cmp.Or(m.info.FirstSite, MainSite)
		}
		return hash, errOtherName(name)
	}
	if dir := m.backendDir(s.Name); isMemberDir(dir) {
		return hash, errRemoved(dir)
	}
	if s.KeysErr != nil {
		return hash, userfile.Mistake(fmt.Errorf("the cluster does not have this site yet, so its keys are needed: %w", s.KeysErr))
	}
	if err := s.checkNew(candidate); err != nil {
		return hash, userfile.Mistake(err)
	}
	former, err := m.formerState(s, candidate.Destination.Hash())
	if err != nil {
		return hash, err
	}
	if err := m.checkKeysPrivacy(s, candidate); err != nil {
		return hash, err
	}
	// Another machine, whose configuration may lack the setting, can serve the site as soon as it is added.
	if err := former.Reserve(ctx, leader, candidate.Destination.Hash()); err != nil {
		return hash, privacyError(err)
	}
	if !former.Private() { // otherwise awaitPrivate applies the setting, after addFormerState
		if err := changePrivacy(ctx, leader, privacy.Change{Auth: s.Privacy.Auth}, candidate.Destination); err != nil {
			return hash, err
		}
	}
	if _, err := leader.Add(ctx, s.Name, candidate); err != nil {
		return hash, err
	}
	return candidate.Destination.Hash(), setTunnels(ctx, leader, candidate.Destination, s.Tunnels, true)
}

// Destination returns the site's Destination.
func (b *Backend) Destination() i2p.Destination { return b.dest }

// Status returns the backend's status, with the leader's view and this machine's frontends.
func (b *Backend) Status() assembly.Status {
	status := b.Site.Status()
	if status.Own == nil {
		status.Leader = b.leader.Load()
	}
	status.Frontends = nil
	for _, f := range b.machine.Frontends() {
		status.Frontends = append(status.Frontends, f.statusFor(b.dest.Base32(), b.machine.scope(b.dest) == ""))
	}
	return status
}

// Close stops the backend.
func (b *Backend) Close() error {
	err := b.Site.Close()
	m := b.machine
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.backends[b.config.Name] == b {
		delete(m.backends, b.config.Name)
	}
	return err
}
