package ledger_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/raftstate/ledger"
	"github.com/onelease/onelease/raftstate/statepb"
)

type memoryStore struct{ state *ledger.State }

func (s *memoryStore) State() *ledger.State { return s.state }

func (s *memoryStore) Apply(_ context.Context, cmd *statepb.Command) (result ledger.Result, err error) {
	s.state, result, err = s.state.Apply(1, cmd)
	return result, err
}

func storeWithDate(last uint32) *memoryStore {
	state := ledger.New()
	state.Destinations[i2p.Hash{1}] = ledger.Destination{LastSeq: 7, LastPublished: last}
	return &memoryStore{state}
}

func TestNextDate(t *testing.T) {
	const now = 1_800_000_000
	for _, c := range []struct {
		last, want, version uint32
		err                 error
	}{
		{now - 5, now, 1, nil},
		{now + 29, now + 30, 1, nil},
		{now + 30, 0, 1, ledger.ErrAhead},
		{now + 120, 0, 1, ledger.ErrAhead},
		{now + 121, now + 1, 3, nil},
		{1<<32 - 1, now + 1, 3, nil},
	} {
		store := storeWithDate(c.last)
		seq, published, err := ledger.NextDate(t.Context(), store, i2p.Hash{1}, time.Unix(now, 0))
		if !errors.Is(err, c.err) || published != c.want || err == nil && seq != 8 || store.state.Version != c.version {
			t.Errorf("seq %d, date %d, version %d, %v; want %+v", seq, published, store.state.Version, err, c)
		}
	}
}

func TestBadRewinds(t *testing.T) {
	rewind := func(hash byte, seq uint64, date int64) *statepb.Command {
		return ledger.RewindDate(i2p.Hash{hash}, seq, time.Unix(date, 0))
	}
	for name, c := range map[string]struct {
		cmd  *statepb.Command
		want error
	}{
		"overtaken":           {rewind(1, 6, 500), ledger.ErrStale},
		"forward":             {rewind(1, 7, 2000), ledger.ErrStale},
		"unknown Destination": {rewind(2, 0, 500), ledger.ErrStale},
		"no date":             {rewind(1, 7, 0), ledger.ErrInvalid},
		"version 2":           {&statepb.Command{Version: 2, Op: rewind(1, 7, 500).Op}, ledger.ErrInvalid},
	} {
		if _, err := storeWithDate(1000).Apply(t.Context(), c.cmd); !errors.Is(err, c.want) {
			t.Errorf("%s: %v, want %v", name, err, c.want)
		}
	}
}
