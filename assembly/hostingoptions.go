package assembly

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/onelease/onelease/balancer"
	"github.com/onelease/onelease/cluster/privacy"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/blind"
)

// A rule decides how an I2CP option is handled.
type rule int

const (
	drop   rule = iota // the option is for a client library, or Onelease sets it itself
	refuse             // ignoring the option would make the Destination less private than requested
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
	// privacy.TakeOptions has removed those that take effect.
	"i2cp.encryptLeaseSet": refuse, "i2cp.leaseSetKey": refuse, "i2cp.leaseSetSecret": refuse,
	"i2cp.leaseSetAuthType": refuse, "i2cp.leaseSetBlindedType": refuse, "i2cp.leaseSetType": refuse,
}

// allowedValues lists the accepted values of options that are otherwise refused.
var allowedValues = map[string][]string{
	"i2cp.encryptLeaseSet":     {"false"},
	"i2cp.leaseSetAuthType":    {"0"},
	"i2cp.leaseSetType":        {"1", "3"},
	"i2cp.leaseSetBlindedType": {"11", "RedDSA_SHA512_Ed25519"},
}

// An optionRange is the range that routers accept for an inbound or outbound option.
type optionRange struct{ min, max int }

var optionRanges = map[string]optionRange{
	"quantity": {1, i2p.MaxLeases}, "backupQuantity": {0, i2p.MaxLeases}, "length": {0, 7}, "lengthVariance": {-7, 7},
	"priority": {-25, 25}, "IPRestriction": {0, 4},
}

// sessionOptions are an Opening's parsed options.
type sessionOptions struct {
	session     i2p.Mapping      // for the routers
	leaseSet    i2p.Mapping      // of the LeaseSets
	encryption  []i2p.CryptoType // for balancer.Config
	unpublished bool
	privacy     privacy.Settings
	clientKeys  []blind.Key
}

// leaseSetOption is the prefix of options whose values go into the LeaseSet. For example,
// "i2cp.leaseSetOption.0" may be "_smtp._tcp=..." (I2CP options, 0.9.66).
const leaseSetOption = "i2cp.leaseSetOption."

// parseOptions validates and classifies options, in sorted order.
func parseOptions(options i2p.Mapping) (s sessionOptions, err error) {
	s = sessionOptions{session: i2p.Mapping{}, leaseSet: i2p.Mapping{}}
	options = maps.Clone(options)
	s.privacy, s.clientKeys, err = privacy.TakeOptions(options)
	if err != nil {
		return s, fmt.Errorf("%w %w", ErrOption, err)
	}
	for _, name := range slices.Sorted(maps.Keys(options)) {
		value := options[name]
		action, known := optionRules[name]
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
		case strings.HasPrefix(name, "i2p.streaming."), known && action == drop, known && slices.Contains(allowedValues[name], value):
		case known || strings.HasPrefix(name, privacy.OptionClients):
			return s, fmt.Errorf("%w %s: it would not protect the Destination: an encrypted LeaseSet takes i2cp.leaseSetType=5 and the clients of its i2cp.leaseSetAuthType, but no secret", ErrOption, name)
		default:
			err = checkOption(name, value)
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

// CheckOptionsFor returns an ErrOption if a session's options are invalid, or ask for more privacy
// than the running site with that address has.
func CheckOptionsFor(address string, options i2p.Mapping) error {
	s, err := parseOptions(options)
	if err != nil || s.privacy.Auth == "" {
		return err
	}

	private, err := blind.ParseAddress(address)
	if err != nil {
		return fmt.Errorf("%w %s: the site is public: start it with --private", ErrOption, privacy.OptionType)
	}
	if s.privacy.Auth.HasClients() && !private.NeedsKey {
		return fmt.Errorf("%w %s: the site admits everybody who knows its address: start it with --private %s", ErrOption, privacy.OptionAuthType, s.privacy.Auth)
	}
	return nil
}

// largestLeaseSet is the size of an Ed25519 Destination's LeaseSet2 with 16 leases, two keys and no options.
const largestLeaseSet = 1179

// checkPrivacy returns an error if the options for private sites cannot take effect.
func (s sessionOptions) checkPrivacy(keys *i2p.Keys, oneleaseRouters bool) error {
	if len(s.clientKeys) > 0 && !oneleaseRouters {
		return fmt.Errorf("%w %s: visiting with a client key needs Onelease routers", ErrOption, privacy.OptionKey)
	}
	if s.privacy.Auth == "" {
		return nil
	}
	if !oneleaseRouters {
		return fmt.Errorf("%w %s: %w", ErrOption, privacy.OptionType, privacy.ErrStockRouters)
	}
	if err := blind.CheckKeys(keys); err != nil {
		return fmt.Errorf("%w %s: %v", ErrOption, privacy.OptionType, err)
	}
	options, _ := s.leaseSet.AppendTo(nil) // parseOptions has encoded them
	if s.privacy.Site(keys).Size(largestLeaseSet+len(options)) > blind.MaxSize {
		return fmt.Errorf("%w %s: with its clients and options the LeaseSet may exceed the %d bytes that routers accept", ErrOption, privacy.OptionType, blind.MaxSize)
	}
	return nil
}

// hybridTypes parses the client's i2cp.leaseSetEncType option, and returns the hybrid encryption
// types to list beside X25519 on routers that support them. It returns only the first of types 5 to
// 7, because Java I2P accepts only one. Older types are never listed.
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
	direction, setting, _ := strings.Cut(name, ".")
	if direction != "inbound" && direction != "outbound" {
		return nil
	}
	if setting == "allowZeroHop" && value != "true" && value != "false" {
		return fmt.Errorf("%w %s is %.20q, want true or false", ErrOption, name, value)
	}
	want, ok := optionRanges[setting]
	if !ok {
		return nil
	}
	if n, err := strconv.Atoi(value); err != nil || n < want.min || n > want.max {
		return fmt.Errorf("%w %s is %.20q, want %d to %d", ErrOption, name, value, want.min, want.max)
	}
	return nil
}

// divide returns the I2CP options for each member's session. It divides the tunnel quantities among
// the members, rounding up. Each member gets at least hostedTunnels tunnels if that many were
// requested in total. divide also stores the inbound quantity in policy.
func (s sessionOptions) divide(policy *balancer.Policy, members int) i2p.Mapping {
	session := maps.Clone(s.session)
	for _, direction := range []string{"inbound", "outbound"} {
		for suffix, floor := range map[string]int{".quantity": hostedTunnels, ".backupQuantity": 0} {
			if n, err := strconv.Atoi(session[direction+suffix]); err == nil {
				session[direction+suffix] = strconv.Itoa(max((n+members-1)/members, min(n, floor)))
			}
		}
	}
	policy.Tunnels = cmp.Or(policy.Tunnels, hostedTunnels)
	if n, err := strconv.Atoi(session["inbound.quantity"]); err == nil {
		policy.Tunnels = n
	}
	return session
}
