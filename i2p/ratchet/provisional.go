package ratchet

// With Config.StoreOnRequest, a session that a peer starts is provisional, and stays out of the Store. To a
// successor that is a copy that has not arrived, which Config.Owner makes safe.

// isStored reports whether the session's changes are written to the Store.
func (x *Session) isStored() bool { return x.sessions.persistent && !x.provisional.Load() }

// isBlank reports whether the session has had no handshake and has no LeaseSet, so that the Store has nothing of it.
func (x *Session) isBlank() bool {
	return x.pairCount == 0 && x.receivedAt.IsZero() && x.leaseSet == nil && len(x.initiators) == 0
}

// Store stores the session from now on. It is needed only with Config.StoreOnRequest.
func (x *Session) Store() {
	if !x.provisional.Load() {
		return
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	x.endProvisional()
}

// endProvisional writes all that was left out of the Store. The next message reports a failure.
func (x *Session) endProvisional() {
	if !x.provisional.Swap(false) || x.forgotten {
		return
	}
	if x.leaseSet != nil {
		x.setLeaseSet(x.leaseSet)
	}
	x.save(nil)
	_ = x.putPositions(x.receivedAt)
}
