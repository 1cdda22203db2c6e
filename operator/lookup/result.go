package lookup

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/blind"
)

// The results of a router's lookup.
const (
	Found      = "found"
	NoLeaseSet = "no_leaseset" // the router knows the Destination, but the netDB has no LeaseSet
	NotFound   = "not_found"
	Failed     = "failed" // the router could not be queried
)

// A Result is the result of a lookup.
type Result struct {
	Name          string            `json:"name"`        // as given, but a full Destination is replaced by its b32 address
	Address       string            `json:"address"`     // b32; empty if no router knows the name
	Destination   string            `json:"destination"` // base64; empty if not found
	SignatureType string            `json:"signature_type"`
	Routers       []RouterResult    `json:"routers"`
	Floodfills    []FloodfillResult `json:"floodfills"`
	Cluster       *ClusterResult    `json:"cluster"` // null if no cluster was queried

	// ClientKeys open a private site's LeaseSet.
	ClientKeys []blind.Key `json:"-"`
}

// A RouterResult is one router's lookup result.
type RouterResult struct {
	Router   string      `json:"router"`
	Result   string      `json:"result"`             // found, no_leaseset, not_found or failed
	Address  string      `json:"address"`            // b32 address; routers with different address books may disagree
	Options  i2p.Mapping `json:"options"`            // LeaseSet options; null if the router does not report them
	LeaseSet *LeaseSet   `json:"leaseset,omitempty"` // set only for an Onelease router
	TookMS   int64       `json:"took_ms"`
	Error    string      `json:"error"`
}

// A FloodfillResult is one web console's lookup result.
type FloodfillResult struct {
	Console   string    `json:"console"`
	Floodfill bool      `json:"floodfill"`
	LeaseSet  *LeaseSet `json:"leaseset"` // null if the router does not store it
	Error     string    `json:"error"`
}

// A LeaseSet is a LeaseSet in the netDB. i2pd does not show when it was published.
type LeaseSet struct {
	Type    string    `json:"type"`
	Expires time.Time `json:"expires"`
	Valid   bool      `json:"valid"` // the router has verified its signature
	Leases  []Lease   `json:"leases"`
}

type Lease struct {
	Gateway  string    `json:"gateway"` // hash of the router, base64
	Tunnel   uint32    `json:"tunnel"`
	End      time.Time `json:"end"`
	Frontend string    `json:"frontend"` // the frontend that owns the tunnel; empty if none does, or if no cluster was queried
}

// A ClusterResult is the result of comparing the LeaseSet in the netDB with a cluster's tunnels.
type ClusterResult struct {
	Destination string `json:"destination"` // b32
	Ours        bool   `json:"ours"`
	Strange     int    `json:"strange"` // leases that belong to no frontend
}

func (v *Result) setDestination(dest i2p.Destination) {
	v.Address = dest.Base32()
	v.Destination = dest.Base64()
	v.SignatureType = dest.SigType().Code()
}

// Err returns an error unless a router or the netDB has the Destination now.
func (v *Result) Err(ctx context.Context) error {
	answered := false
	for _, r := range v.Routers {
		isLockedOut := r.Error == blind.ErrNotAuthorized.Error()
		if isLockedOut && len(v.ClientKeys) > 0 {
			return fmt.Errorf("%s is published, but does not admit the key in --client-key", v.Name)
		}
		if isLockedOut {
			return fmt.Errorf("%s is published, but needs --client-key with a key that it has authorised", v.Name)
		}
		if r.Result == Found {
			return nil
		}
		answered = answered || r.Result != Failed
	}
	for _, f := range v.Floodfills {
		if f.LeaseSet != nil {
			return nil
		}
	}
	if ctx.Err() != nil {
		return errors.New("interrupted")
	}
	hint := "it is not published, or has expired"
	if !answered {
		hint = "pass a running --router with I2CP enabled ([i2cp] in i2pd.conf)"
	}
	return fmt.Errorf("%s was not found: %s", v.Name, hint)
}
