package lookup

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/blind"
	"github.com/onelease/onelease/i2p/i2cp"
	"github.com/onelease/onelease/i2p/router/link"
	"github.com/onelease/onelease/machine/backendprocess"
	"github.com/onelease/onelease/machine/upprocess"
	"github.com/onelease/onelease/machine/visit"
	"github.com/onelease/onelease/monitor/admin"
	"github.com/onelease/onelease/monitor/rolestatus"
)

// RouterIn returns the router, for QueryRouters, of the onelease up that runs in dir. It returns "" if
// there is none, or if it has stock routers.
func RouterIn(ctx context.Context, dir string) string {
	control := backendprocess.ControlPath(dir)
	running, err := upprocess.Ask(ctx, control)
	if err != nil || !slices.ContainsFunc(running.Frontends, func(f rolestatus.FrontendStatus) bool { return f.OwnRouter }) {
		return ""
	}
	return admin.Unix + control
}

// lookupInNetDB looks up an address through an Onelease router.
func (r *RouterResult) lookupInNetDB(ctx context.Context, via, name string, clientKeys []blind.Key) (dest i2p.Destination, err error) {
	ls, err := findInNetDB(ctx, via, name, clientKeys)
	if errors.Is(err, link.ErrNotFound) {
		return dest, i2cp.ErrNotFound
	}
	if err != nil {
		return dest, err
	}

	kind := i2p.StoreType(i2p.StoreLeaseSet2)
	if blind.IsAddress(name) {
		kind = i2p.StoreEncryptedLeaseSet
	}
	r.Options = i2p.Mapping{}
	maps.Copy(r.Options, ls.Options)
	r.LeaseSet = &LeaseSet{Type: kind.String(), Expires: ls.Expires.UTC(), Valid: true, Leases: []Lease{}}
	for _, l := range ls.Leases {
		r.LeaseSet.Leases = append(r.LeaseSet.Leases, Lease{
			Gateway: i2p.Base64.EncodeToString(l.Gateway[:]),
			Tunnel:  l.Tunnel,
			End:     l.End.UTC(),
		})
	}
	return ls.Destination, nil
}

func findInNetDB(ctx context.Context, via, name string, clientKeys []blind.Key) (*i2p.LeaseSet2, error) {
	if !strings.HasSuffix(name, ".b32.i2p") {
		return nil, errors.New("an Onelease router has no address book: give a b32 address")
	}
	if control, ok := strings.CutPrefix(via, admin.Unix); ok {
		return upprocess.AskLookup(ctx, control, name, clientKeys)
	}

	access, err := link.ReadAccess(via)
	if err != nil {
		return nil, err
	}
	tunnels, err := visit.Open(ctx, &onelease.OwnRouter{Dial: access.Dial})
	if err != nil {
		return nil, err
	}
	defer tunnels.Close()
	return tunnels.Find(ctx, name, clientKeys)
}
