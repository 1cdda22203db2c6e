package streaming

import (
	"maps"
	"slices"

	"github.com/onelease/onelease/i2p"
)

// RecordPeer returns the peer of the stream described by a record passed to Config.Save.
func RecordPeer(record []byte) (i2p.Hash, error) {
	o, err := parseRecord(record)
	if err != nil {
		return i2p.Hash{}, err
	}
	return o.remote.Hash, nil
}

// ResetAll resets all unfinished streams. Listeners stay open.
func (s *Stack) ResetAll() {
	s.mu.RLock()
	streams := slices.Collect(maps.Values(s.streams))
	s.mu.RUnlock()
	for _, st := range streams {
		st.cut(ErrReset)
	}
}

// IgnoreNewStreams makes the Stack drop the SYNs of new streams, or undoes that. Their peers repeat them.
func (s *Stack) IgnoreNewStreams(on bool) { s.ignoresNewStreams.Store(on) }
