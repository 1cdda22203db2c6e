package clustermember

import (
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/onelease/onelease/assembly/caretaker"
	"github.com/onelease/onelease/cluster/nodepb"
	"github.com/onelease/onelease/frontend/driver"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/raftstate/ledger"
)

// newCaretaker returns what implements serve-without-majority for a site.
func (m *Machine) newCaretaker(s Site, keys *i2p.Keys, log *slog.Logger) (*caretaker.Caretaker, error) {
	hash := keys.Destination.Hash()
	config := caretaker.Config{
		Keys:      keys,
		State:     m.state,
		HasLeader: m.knowsLeader,
		Routers:   func() map[string]*driver.Driver { return m.driversOf(hash) },
		WallClock: m.cfg.WallClock,
		Log:       log,
	}
	if m.scope(keys.Destination) != "" {
		config.State = func() *ledger.State { return m.state().Scoped(hash) }
	}
	if config.WallClock == nil {
		config.WallClock = time.Now
	}

	// One-at-a-time is no reason to refuse the start, since it ends only when all machines run without it.
	if s.Privacy.Auth != "" || m.state().Destination(hash).Private() {
		return nil, userfile.Mistake(fmt.Errorf("--serve-without-majority is refused: %w", caretaker.ErrPrivate))
	}
	return caretaker.New(config), nil
}

// knowsLeader reports whether this machine has a leader, or reaches a machine that has one.
func (m *Machine) knowsLeader() bool {
	list := m.node.Nodes()
	return list.GetLeader() != "" || list.GetDistantLeader() != "" || list.GetRemoved()
}

// driversOf returns a Destination's drivers, by the names of their frontends.
func (m *Machine) driversOf(destination i2p.Hash) map[string]*driver.Driver {
	drivers := map[string]*driver.Driver{}
	for _, f := range m.Frontends() {
		if d := f.drivers.Find(destination); d != nil {
			drivers[frontendName(m.info.Name, f.Router)] = d
		}
	}
	return drivers
}

// describeCaretakers implements controlplane.Config.AmendList.
func (m *Machine) describeCaretakers(list *nodepb.NodeList) {
	for _, b := range m.runningBackends() {
		i := slices.IndexFunc(list.GetDestinations(), func(d *nodepb.Destination) bool { return d.GetAddress() == b.dest.Base32() })
		switch {
		case i < 0:
		case b.caretaker != nil:
			b.caretaker.Describe(list.Destinations[i])
		case m.cfg.OwnRouters && caretaker.Conflict(b.issued()) == nil:
			list.Destinations[i].Caretaker = &nodepb.Caretaker{}
		}
	}
}

// CaretakerConflict returns an error if the cluster's state rules serve-without-majority out.
func (b *Backend) CaretakerConflict() error { return caretaker.Conflict(b.issued()) }

func (b *Backend) issued() ledger.Destination { return b.machine.state().Destination(b.dest.Hash()) }
