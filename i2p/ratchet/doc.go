// Package ratchet implements I2P's end-to-end encryption between Destinations:
// ECIES-X25519-AEAD-Ratchet, including the post-quantum ML-KEM hybrids. It seals and opens garlic
// messages; the caller transports them.
//
// A Destination has one Sessions. Its LeaseSet lists their keys:
//
//	sessions, err := ratchet.New(ratchet.Config{})
//	ls := &i2p.LeaseSet2{Destination: keys.Destination, Keys: sessions.Keys(), ...}
//	signed, err := ls.Sign(keys)
//	err = sessions.SetLeaseSet(signed) // again with each new one
//
// To send to a peer whose LeaseSet is known:
//
//	peer, err := sessions.To(peerLeaseSet)
//	body := append(binary.BigEndian.AppendUint32(nil, uint32(len(data))), data...)
//	cloves := []ratchet.Clove{{Delivery: ratchet.ToDestination, To: hash, Type: ratchet.TypeData, Body: body}}
//	garlic, err := peer.Seal(nil, cloves, ratchet.Options{})
//
// To receive and reply:
//
//	var m ratchet.Message
//	if err := sessions.Open(garlic, &m); err != nil {
//		return // invalid or replayed: drop it
//	}
//	for _, clove := range m.Cloves { ... }
//	answer, err := m.Session.Seal(nil, cloves, ratchet.Options{})
//
// Send the reply to a lease of m.Session.LeaseSet(), which the peer bundled. The package adds the
// protocol's control data: new keys, acknowledgements, and the local LeaseSet until the peer
// acknowledges it. If Session.Due reports true and there is no data to send, send a message without
// cloves.
//
// With a Store the sessions outlive the process, even one that is killed. A peer then loses only
// the messages sent during the restart:
//
//	sessions, err := ratchet.New(ratchet.Config{Key: private, Store: ratchet.NewCopyStore(copied), Owner: number})
//
// Each process has a higher number than the one before, and with it its own message numbers. Peers do
// not know the tunnels of the new process, so once it has a LeaseSet, send each of Sessions.All a
// message until Session.Told reports true.
//
// This package is unsupported: any release may change, move or delete it.
package ratchet
