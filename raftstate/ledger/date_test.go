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

func TestRewind(t *testing.T) {
	const now = 1_800_000_000
	for last, want := range map[uint32]bool{now - 5: false, now + 120: false, now + 121: true, 1<<32 - 1: true} {
		store, date := storeWithDate(last), time.Unix(now, 0)
		if got := store.State().Destination(i2p.Hash{1}).NeedsRewind(date); got != want {
			t.Errorf("last date %d: NeedsRewind = %v, want %v", last, got, want)
		} else if !want {
			continue
		}
		_, err := store.Apply(t.Context(), ledger.RewindDate(i2p.Hash{1}, 7, date))
		if seq, published := store.State().Destination(i2p.Hash{1}).Next(date); err != nil || seq != 8 || published != now+1 || store.state.Version != 3 {
			t.Errorf("last date %d: after the rewind got seq %d, date %d, version %d, err %v; want 8, now+1, 3, nil", last, seq, published, store.state.Version, err)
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
		"stale seq":           {rewind(1, 6, 500), ledger.ErrStale},
		"later date":          {rewind(1, 7, 2000), ledger.ErrStale},
		"unknown Destination": {rewind(2, 0, 500), ledger.ErrStale},
		"no date":             {rewind(1, 7, 0), ledger.ErrInvalid},
		"version 2":           {&statepb.Command{Version: 2, Op: rewind(1, 7, 500).Op}, ledger.ErrInvalid},
	} {
		if _, err := storeWithDate(1000).Apply(t.Context(), c.cmd); !errors.Is(err, c.want) {
			t.Errorf("%s: error %v, want %v", name, err, c.want)
		}
	}
}
