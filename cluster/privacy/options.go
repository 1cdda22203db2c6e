package privacy

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/blind"
)

// The I2CP options with which i2pd, Java I2P and SAM programs describe a private site.
const (
	OptionType     = "i2cp.leaseSetType"
	OptionAuthType = "i2cp.leaseSetAuthType"
	// OptionKey is the Destination's own client key, for visiting private sites.
	OptionKey = "i2cp.leaseSetPrivKey"
	// OptionClients is followed by "dh" or "psk", and a number. The value is "name:key".
	OptionClients = "i2cp.leaseSetClient."
	// EncryptedType is the value of OptionType for a private site.
	EncryptedType = "5"
)

// ParseAuthType returns the meaning of OptionAuthType for a private site, and the prefix of the options
// that list its clients, if it has any.
func ParseAuthType(value string) (auth blind.Auth, clientPrefix string, err error) {
	switch value {
	case "", "0":
		return blind.AddressOnly, "", nil
	case "1":
		return blind.X25519, OptionClients + "dh", nil
	case "2":
		return blind.PSK, OptionClients + "psk", nil
	}
	return "", "", errors.New("want 0 for no client keys, 1 for X25519 or 2 for pre-shared keys")
}

// AddOption adds the client in the value of an option that begins with OptionClients. It derives a valid
// and unique name, and skips a key that is listed already. Java I2P has the name in base64.
func (s *Settings) AddOption(value string, base64Name bool) error {
	name, text, found := strings.Cut(value, ":")
	if !found {
		return errors.New("want a name, a colon and a key")
	}
	key, err := blind.ParseKey(text)
	if err != nil {
		return err
	}
	if decoded, err := i2p.Base64.DecodeString(name); base64Name && err == nil {
		name = string(decoded)
	}
	return s.AddRenamed(Client{name, key})
}

var invalidInName = regexp.MustCompile(`[^a-z0-9._-]+`)

// AddRenamed is like AddOption for a Client whose name may be invalid or taken.
func (s *Settings) AddRenamed(c Client) error {
	if slices.ContainsFunc(s.Clients, func(other Client) bool { return other.Key == c.Key }) {
		return nil
	}
	base := strings.Trim(invalidInName.ReplaceAllString(strings.ToLower(c.Name), "-"), "._-")
	base = base[:min(len(base), 56)]
	base = cmp.Or(base, "client")
	c.Name = base
	for n := 2; slices.ContainsFunc(s.Clients, func(other Client) bool { return other.Name == c.Name }); n++ {
		c.Name = fmt.Sprint(base, "-", n)
	}
	return s.add(c)
}

// TakeOptions removes the options above from a session's options, and returns their meaning. An option
// that would have no effect is an error, which begins with its name.
func TakeOptions(options i2p.Mapping) (s Settings, clientKeys []blind.Key, err error) {
	take := func(name string) string {
		defer delete(options, name)
		return options[name]
	}
	if text := take(OptionKey); text != "" {
		key, err := blind.ParseKey(text)
		if err != nil {
			return s, nil, fmt.Errorf("%s: %w", OptionKey, err)
		}
		clientKeys = append(clientKeys, key)
	}
	if options[OptionType] != EncryptedType {
		return s, clientKeys, nil
	}
	delete(options, OptionType)
	var prefix string
	s.Auth, prefix, err = ParseAuthType(take(OptionAuthType))
	if err != nil {
		return s, nil, fmt.Errorf("%s: %w", OptionAuthType, err)
	}
	if !s.Auth.HasClients() {
		return s, clientKeys, nil
	}
	for _, name := range slices.Sorted(maps.Keys(options)) {
		if !strings.HasPrefix(name, prefix) {
			continue
		}
		if err := s.AddOption(take(name), false); err != nil {
			return s, nil, fmt.Errorf("%s: %w", name, err)
		}
	}
	if len(s.Clients) > 0 {
		return s, clientKeys, nil
	}
	if len(clientKeys) == 0 {
		return s, nil, fmt.Errorf("%s: no client is authorised: add %s.0", OptionAuthType, prefix)
	}
	// Java I2P's form of one key that all clients share.
	return s, clientKeys, s.AddRenamed(Client{"shared", s.Auth.Listed(clientKeys[0])})
}
