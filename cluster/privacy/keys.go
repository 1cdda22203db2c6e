package privacy

import (
	"fmt"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/blind"
)

// A site's keys outlive its state, so they say that it is private too: see i2p.Keys.Privacy.

// CheckKeys returns an ErrRefused if keys belong to a site that is more private than auth, which may be empty.
func CheckKeys(keys *i2p.Keys, auth blind.Auth) error {
	marked := blind.Auth(keys.Privacy())
	isKept := marked == "" || auth == marked || (marked == blind.AddressOnly && auth != "")
	if isKept {
		return nil
	}
	return fmt.Errorf("%w: the keys belong to a private site, which would admit strangers: %s. "+
		"To give that up, use a copy from: onelease key export FILE --drop private --output NEW", ErrRefused, settingAdvice(marked))
}

// CheckRecorded returns an ErrRefused if only its state says that a site is private. The site would become public if
// that were lost. configured is the site's setting, and keys are what it would be started with.
func CheckRecorded(keys *i2p.Keys, stored, configured blind.Auth) error {
	if stored == "" || configured != "" || keys.Privacy() != "" {
		return nil
	}
	return fmt.Errorf("%w: neither its keys nor its configuration say that it is private, so it would be public after a loss of its directory: %s",
		ErrRefused, settingAdvice(stored))
}

func settingAdvice(auth blind.Auth) string {
	return fmt.Sprintf("add private = %.15q to the site (--private %.15s, or Config.Private in Go)", auth, auth)
}

// Mark returns keys that say that their site is private, unless auth is empty.
func Mark(keys *i2p.Keys, auth blind.Auth) *i2p.Keys {
	if auth == "" {
		return keys
	}
	return keys.WithPrivacy(string(auth))
}
