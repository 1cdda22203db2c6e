package ratchet

import (
	"crypto/ecdh"
	"crypto/mlkem"
	"errors"
	"slices"
	"time"

	"github.com/onelease/onelease/i2p/noise"
)

// A peer that has received our New Session message abandons its old session, and sends only replies until
// we use one of them. So an unanswered handshake that renews a session is stored with it, for a successor to
// complete. The resulting pair counts as created by the process that started the handshake.

type savedInitiator struct {
	Hash, Chain, Ephemeral [32]byte
	KEM                    [mlkem.SeedSize]byte
	Sent                   int64 // Unix seconds
	// OneKey means that our static key was Config.Key, and not that of the session's type.
	OneKey, Overtaken bool
}

// awaitReplies listens for the replies to a handshake.
func (x *Session) awaitReplies(h *initiator, sent time.Time) {
	h.sentAt = sent
	in := &inbound{session: x, initiator: h, receivedAt: sent}
	in.chain, in.root = replyChain(&h.state)
	x.sessions.index.enter(in)
	in.listen(&x.sessions.index, replyTags)
	x.initiators = append(x.initiators, in)
	if len(x.initiators) > maxInitiators {
		x.initiators[0].stop(&x.sessions.index)
		x.initiators = slices.Delete(x.initiators, 0, 1)
	}
}

// appendInitiators appends the unanswered handshakes. An answered one has become a pair, which a successor
// must not derive again.
func (x *Session) appendInitiators(b []byte) []byte {
	for _, in := range x.initiators {
		h := in.initiator
		if h.replied {
			continue
		}
		s := savedInitiator{
			Hash:      h.state.Hash,
			Chain:     h.state.Chain,
			Ephemeral: [32]byte(h.ephemeral.Bytes()),
			Sent:      h.sentAt.Unix(),
			OneKey:    h.staticKey == x.sessions.key,
			Overtaken: h.overtaken,
		}
		if kem, ok := h.kem.(interface{ Bytes() []byte }); ok {
			copy(s.KEM[:], kem.Bytes())
		}
		b = x.appendCreators(encode(b, s), h.share)
	}
	return b
}

// loadInitiators is the inverse of appendInitiators.
func (x *Session) loadInitiators(b []byte) (err error) {
	for len(b) > 0 {
		var s savedInitiator
		h := &initiator{suite: x.suite, staticKey: x.sessions.keys[x.suite]}
		if err := errors.Join(decode(&b, &s), x.loadCreators(&b, &h.share)); err != nil {
			return err
		}
		h.state = noise.State{Hash: s.Hash, Chain: s.Chain}
		h.overtaken = s.Overtaken
		if s.OneKey || h.staticKey == nil {
			h.staticKey = x.sessions.key
		}

		h.ephemeral, err = ecdh.X25519().NewPrivateKey(s.Ephemeral[:])
		if err == nil && x.suite.decapsulator != nil {
			h.kem, err = x.suite.decapsulator(s.KEM[:])
		}
		if err != nil {
			return err
		}
		x.awaitReplies(h, time.Unix(s.Sent, 0))
	}
	return nil
}

func (x *Session) mergeInitiators(theirs *Session) (changed bool) {
	for _, in := range theirs.initiators {
		if x.mayAdd(in) && !x.listensTo(in.root) {
			x.awaitReplies(in.initiator, in.receivedAt)
			changed = true
		}
	}
	return changed
}
