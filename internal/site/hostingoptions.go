package site

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/onelease/onelease/balancer"
	"github.com/onelease/onelease/i2p"
)

// A rule decides how an I2CP option is handled.
type rule int

const (
	drop   rule = iota // it is for a client library, or the scheme's
	refuse             // without it the Destination would be less private than was asked for
)

// optionRules lists the options that are not passed to the routers unchanged.
var optionRules = map[string]rule{
	"i2cp.closeIdleTime": drop, "i2cp.closeOnIdle": drop, "i2cp.reduceIdleTime": drop, "i2cp.reduceOnIdle": drop,
	"i2cp.reduceQuantity": drop, "i2cp.newDestOnResume": drop, "i2cp.delayOpen": drop, "i2cp.gzip": drop,
	"i2cp.destination.sigType": drop, "i2cp.accessList": drop, "i2cp.enableAccessList": drop, "i2cp.enableBlackList": drop,
	// The address and password of another router.
	"i2cp.tcp.host": drop, "i2cp.tcp.port": drop, "i2cp.SSL": drop, "i2cp.username": drop, "i2cp.password": drop,
	// Onelease controls message delivery and LeaseSets itself.
	"i2cp.dontPublishLeaseSet": drop, "i2cp.fastReceive": drop, "i2cp.messageReliability": drop,
	"i2cp.leaseSetOfflineExpiration": drop, "i2cp.leaseSetOfflineSignature": drop, "i2cp.leaseSetTransientPublicKey": drop,
	"shouldBundleReplyInfo": drop, "i2cp.leaseSetPrivateKey": drop, "i2cp.leaseSetSigningPrivateKey": drop,
	// Encrypted LeaseSets are not supported.
	"i2cp.encryptLeaseSet": refuse, "i2cp.leaseSetKey": refuse, "i2cp.leaseSetSecret": refuse, "i2cp.leaseSetPrivKey": refuse,
	"i2cp.leaseSetAuthType": refuse, "i2cp.leaseSetBlindedType": refuse, "i2cp.leaseSetType": refuse,
}

// harmless lists the accepted values of options that are otherwise refused.
var harmless = map[string][]string{
	"i2cp.encryptLeaseSet":  {"false"},
	"i2cp.leaseSetAuthType": {"0"},
	"i2cp.leaseSetType":     {"1", "3"},
}

// A span is the range that routers accept for an option of either direction.
type span struct{ least, most int }

var spans = map[string]span{
	"quantity": {1, i2p.MaxLeases}, "backupQuantity": {0, i2p.MaxLeases}, "length": {0, 7}, "lengthVariance": {-7, 7},
	"priority": {-25, 25}, "IPRestriction": {0, 4},
}

// sessionOptions are an Opening's parsed options.
type sessionOptions struct {
	session     i2p.Mapping      // for the routers
	leaseSet    i2p.Mapping      // of the LeaseSets
	encryption  []i2p.CryptoType // for balancer.Config
	unpublished bool
}

// leaseSetOption begins the names of options whose values are those of the
// LeaseSet: "i2cp.leaseSetOption.0" is "_smtp._tcp=..." (I2CP options, 0.9.66).
const leaseSetOption = "i2cp.leaseSetOption."

// parseOptions checks options in the order of their names.
func parseOptions(options i2p.Mapping) (s sessionOptions, err error) {
	s = sessionOptions{session: i2p.Mapping{}, leaseSet: i2p.Mapping{}}
	for _, name := range slices.Sorted(maps.Keys(options)) {
		value := options[name]
		what, known := optionRules[name]
		switch {
		case name == "i2cp.dontPublishLeaseSet":
			s.unpublished = value == "true"
		case name == "i2cp.leaseSetEncType":
			s.encryption = hybridTypes(value)
		case strings.HasPrefix(name, leaseSetOption):
			key, record, found := strings.Cut(value, "=")
			if !found || key == "" {
				err = fmt.Errorf("%w %s is %.40q, want a record's key, \"=\" and its value", ErrOption, name, value)
			}
			s.leaseSet[key] = record
		case strings.HasPrefix(name, "i2p.streaming."), known && what == drop, known && slices.Contains(harmless[name], value):
		case known || strings.HasPrefix(name, "i2cp.leaseSetClient."):
			return s, fmt.Errorf("%w %s: encrypted LeaseSets are not supported; without this option, anyone who knows the address can find the Destination", ErrOption, name)
		default:
			err = cmp.Or(err, checkOption(name, value))
			s.session[name] = value
		}
		if err != nil {
			return s, err
		}
	}
	for _, m := range []i2p.Mapping{s.session, s.leaseSet} {
		if _, err := m.AppendTo(nil); err != nil {
			return s, fmt.Errorf("%w: %w", ErrOption, err)
		}
	}
	return s, nil
}

// hybridTypes returns the client's encryption types to list beside X25519 where the routers support
// them: only the first of types 5 to 7, because Java I2P accepts no more. Older types are never
// listed.
func hybridTypes(value string) []i2p.CryptoType {
	if strings.TrimSpace(value) == "" {
		return nil // the default
	}
	for number := range strings.SplitSeq(value, ",") {
		n, err := strconv.Atoi(strings.TrimSpace(number))
		if t := i2p.CryptoType(n); err == nil && t >= i2p.CryptoMLKEM512 && t <= i2p.CryptoMLKEM1024 {
			return []i2p.CryptoType{t}
		}
	}
	return []i2p.CryptoType{}
}

// checkOption returns an error for an option that a router would reject.
func checkOption(name, value string) error {
	direction, what, _ := strings.Cut(name, ".")
	if direction != "inbound" && direction != "outbound" {
		return nil
	}
	if what == "allowZeroHop" && value != "true" && value != "false" {
		return fmt.Errorf("%w %s is %.20q, want true or false", ErrOption, name, value)
	}
	want, ok := spans[what]
	if !ok {
		return nil
	}
	if n, err := strconv.Atoi(value); err != nil || n < want.least || n > want.most {
		return fmt.Errorf("%w %s is %.20q, want %d to %d", ErrOption, name, value, want.least, want.most)
	}
	return nil
}

// divide returns the options of each member's session. Quantities are divided among the members and
// rounded up, to at least hostedTunnels each if that many were requested. The Policy gets the inbound
// quantity.
func (s sessionOptions) divide(policy *balancer.Policy, members int) i2p.Mapping {
	session := maps.Clone(s.session)
	for _, direction := range []string{"inbound", "outbound"} {
		for what, least := range map[string]int{".quantity": hostedTunnels, ".backupQuantity": 0} {
			if n, err := strconv.Atoi(session[direction+what]); err == nil {
				session[direction+what] = strconv.Itoa(max((n+members-1)/members, min(n, least)))
			}
		}
	}
	policy.Tunnels = cmp.Or(policy.Tunnels, hostedTunnels)
	if n, err := strconv.Atoi(session["inbound.quantity"]); err == nil {
		policy.Tunnels = n
	}
	return session
}
