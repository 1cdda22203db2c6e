package host

import (
	"github.com/onelease/onelease/backend/conceal"
	"github.com/onelease/onelease/i2p"
)

// TagKey implements the method that backend.TagKeyOf calls. It derives from the key of stream IDs, which is the one secret
// that all backends have, even those without the site's keys. One of several gets it before its first visitor, but
// possibly after its Service has started.
func (h *Host) TagKey() []byte {
	if ids := h.ids.Load(); ids != nil {
		return conceal.TagKey(ids.Key())
	}

	keys, ok := h.cfg.Signer.(*i2p.Keys)
	if !ok || h.cfg.Name != "" {
		return nil
	}
	secret, err := keys.StreamIDKey()
	if err != nil {
		return nil
	}
	return conceal.TagKey(secret)
}
