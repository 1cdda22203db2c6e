package manage

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/onelease/onelease/balancer/controlplane"
	"github.com/onelease/onelease/cluster/clusterpb"
	"github.com/onelease/onelease/cluster/nodepb"
	"github.com/onelease/onelease/cluster/privacy"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/blind"
	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/machine/sitestate"
	"github.com/onelease/onelease/machine/upprocess"
)

// checkDestination verifies that the cluster serves t.Destination.
// Its error lists the known ones.
func (t Target) checkDestination(ctx context.Context, leader *controlplane.Conn) error {
	if t.Destination == "" {
		return nil
	}
	all, err := leader.Destinations(ctx)
	if err != nil {
		return err
	}
	hash, parseErr := i2p.ParseBase32(t.Destination)
	var names []string
	for _, d := range all {
		if d.GetName() == t.Destination || (parseErr == nil && d.GetAddress() == hash.Base32()) {
			return nil
		}
		names = append(names, d.GetName())
	}
	if len(names) > 0 && names[0] == controlplane.FirstDestination {
		site := firstSiteName(ctx, leader)
		if t.Destination == cmp.Or(site, upprocess.MainSite) {
			return nil
		}
		names[0] = cmp.Or(site, names[0])
	}
	return fmt.Errorf("no Destination %q: the cluster serves %s", t.Destination, strings.Join(names, ", "))
}

// firstSiteName returns the name of the site that is the cluster's first Destination, or "".
func firstSiteName(ctx context.Context, leader *controlplane.Conn) string {
	list, _ := leader.Nodes().List(ctx, &nodepb.ListRequest{}) // a leader without a list knows no such name
	if all := list.GetDestinations(); len(all) > 0 {
		return all[0].GetSite()
	}
	return ""
}

// An Addition is a Destination to add to a cluster.
type Addition struct {
	Name string
	Keys *i2p.Keys
	// NewFile is set if Keys were just generated. They are written there before the cluster gets them, so that
	// the operator has a copy even if the request fails. Written is then called.
	NewFile string
	Written func()
	// Former has the protections that were stored beside an existing key file.
	Former sitestate.Stored
	// Added is called once the cluster has the keys, with the balancers that have yet to fetch them.
	Added func(pending []string) error
}

// AddDestination adds a Destination with its protections. A private one is private before the cluster has its keys.
func (t Target) AddDestination(ctx context.Context, a Addition) error {
	return t.Command(ctx, func(ctx context.Context, leader *controlplane.Conn) error {
		if err := reserveByKeys(ctx, leader, a.Keys); err != nil {
			return err
		}
		if err := a.Former.Reserve(ctx, leader, a.Keys.Destination.Hash()); err != nil {
			return err
		}
		if err := a.add(ctx, leader); err != nil || a.NewFile != "" {
			return err
		}

		if err := a.Former.AddTo(ctx, leader, a.Keys); err != nil {
			return fmt.Errorf("the Destination lacks the clients and blocks in %s: %w; repeat this command before you start a backend", a.Former.Dir, controlplane.Plain(err))
		}
		return nil
	})
}

// reserveByKeys makes a Destination private before the cluster has its keys, if those say that it is private.
func reserveByKeys(ctx context.Context, leader *controlplane.Conn, keys *i2p.Keys) error {
	if keys.Privacy() == "" {
		return nil
	}
	change := privacy.Change{Auth: blind.Auth(keys.Privacy())}
	_, err := leader.Nodes().ChangePrivacy(ctx, change.Request(keys.Destination.Base32()))
	return err
}

// add gives the leader the keys.
func (a *Addition) add(ctx context.Context, leader *controlplane.Conn) error {
	all, err := leader.Destinations(ctx)
	if err != nil {
		return err
	}
	takesName := func(d *clusterpb.Destination) bool {
		return d.GetName() == a.Name && d.GetAddress() != a.Keys.Destination.Base32()
	}
	if slices.ContainsFunc(all, takesName) {
		return fmt.Errorf("the cluster already has a Destination named %q: choose another name", a.Name)
	}

	if a.NewFile != "" {
		if err := i2p.WriteKeyFile(a.NewFile, a.Keys, i2p.KeyBinary); err != nil {
			return err
		}
		a.Written()
	}

	pending, err := leader.Add(ctx, a.Name, a.Keys)
	if err != nil && a.NewFile != "" {
		return fmt.Errorf("%w; to retry, use --keys %s", err, userfile.Quote(a.NewFile))
	}
	if err != nil {
		return err
	}
	return a.Added(pending)
}
