package backend

import (
	"github.com/onelease/onelease/backend/conceal"
	"github.com/onelease/onelease/i2p"
)

// TagKeyOf returns the secret with which HTTP encrypts the ETags of the Service that runs on node. It is the same on all of
// a site's machines, and after a restart. While it is nil, HTTP uses a random one.
func TagKeyOf(node Node) []byte {
	if n, ok := node.(interface{ TagKey() []byte }); ok {
		return n.TagKey()
	}
	return nil
}

// TagKey implements the method that TagKeyOf calls. It derives from the key of stream IDs, which is the one secret that
// all backends have, even those without the site's keys. One of several gets it before its first visitor, but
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

// TagKey implements the method that TagKeyOf calls.
func (n *pluginNode) TagKey() []byte { return n.duty.Load().GetTagKey() }
