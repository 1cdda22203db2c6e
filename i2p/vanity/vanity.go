// Package vanity searches for a Destination whose b32 address begins with given characters, using
// all cores. It does not generate keys. It takes existing ones, and varies eight unused bytes of
// the Destination until the hash matches.
//
//	search, err := vanity.New("shop")
//	keys, err = search.Run(ctx, keys, runtime.NumCPU())
//
// The signing key is unchanged, so the resulting Destination is as strong as any other. Only the
// end of the padding changes or, if the signing key leaves no padding, the end of the unused
// encryption key ("KeysAndCert"). i2pd and Java I2P read neither. The padding otherwise repeats one
// block (proposal 161), so the Destination is eight bytes longer when compressed.
//
// This package is unsupported: any release may change, move or delete it.
package vanity

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/onelease/onelease/i2p"
)

// ErrPrefix means that no address has the prefix, or that finding one is infeasible.
var ErrPrefix = errors.New("not a searchable b32 prefix")

// MaxPrefix is the maximum length of a prefix. Twelve characters take 36 years at a billion
// addresses per second.
const MaxPrefix = 11

// LongestSearch is the maximum expected duration of a search.
const LongestSearch = 365 * 24 * time.Hour

const alphabet = "abcdefghijklmnopqrstuvwxyz234567"

// batch is the number of addresses that a worker tries between checks for cancellation.
const batch = 1 << 12

// A Search is a search for one prefix. It can be run only once.
type Search struct {
	want, mask uint64 // wanted value and mask for the first eight bytes of the hash
	expected   float64
	tried      atomic.Uint64
}

// New returns a Search for prefix, which is case-insensitive. It returns ErrPrefix if the prefix is
// empty, has a character that no b32 address has, or is longer than MaxPrefix.
func New(prefix string) (*Search, error) {
	s := &Search{expected: math.Pow(32, float64(len(prefix)))}
	if prefix == "" {
		return nil, fmt.Errorf("empty prefix: %w: give some of a-z and 2-7", ErrPrefix)
	}
	for i, c := range strings.ToLower(prefix) {
		n := strings.IndexRune(alphabet, c)
		if n < 0 {
			return nil, fmt.Errorf("prefix %.20q has %q: %w: addresses have a-z and 2-7 only", prefix, c, ErrPrefix)
		}
		if i < MaxPrefix {
			s.want = s.want<<5 | uint64(n)
		}
	}
	if len(prefix) > MaxPrefix {
		return nil, fmt.Errorf("prefix of %d characters: %w: the search would take decades; give at most %d, or 6 for a search of minutes", len(prefix), ErrPrefix, MaxPrefix)
	}
	free := 64 - 5*len(prefix)
	s.want, s.mask = s.want<<free, math.MaxUint64<<free
	return s, nil
}

// Expected returns the expected number of addresses to try.
func (s *Search) Expected() float64 { return s.expected }

// Tried returns the number of addresses tried so far. It may be called at any time.
func (s *Search) Tried() uint64 { return s.tried.Load() }

// Takes returns the expected duration of the search at rate addresses per second. The result is
// capped so that it does not overflow.
func (s *Search) Takes(rate float64) time.Duration {
	const limit = float64(math.MaxInt64 / 2)
	return time.Duration(min(s.expected/rate*float64(time.Second), limit))
}

// Run returns keys with a Destination that has the prefix, or ctx's error. The keys must not be
// offline-signed, because that signature would belong to another Destination.
func (s *Search) Run(ctx context.Context, keys *i2p.Keys, workers int) (*i2p.Keys, error) {
	if keys.Offline != nil {
		return nil, fmt.Errorf("offline-signed keys are unsupported: %w", i2p.ErrInvalid)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	results := make(chan []byte, workers)
	var wg sync.WaitGroup
	for i := range workers {
		t := newTrial(keys.Destination, uint64(i)<<56)
		wg.Go(func() {
			if dest := s.work(ctx, t); dest != nil {
				results <- dest
				cancel()
			}
		})
	}
	wg.Wait()
	select {
	case dest := <-results:
		return withDestination(keys, dest)
	default:
		return nil, context.Cause(ctx)
	}
}

// work tries addresses until one has the prefix, and returns that Destination. It returns nil if
// ctx is canceled.
func (s *Search) work(ctx context.Context, t *trial) []byte {
	for ctx.Err() == nil {
		for range batch {
			if t.next()&s.mask == s.want {
				s.tried.Add(batch)
				return t.destination
			}
		}
		s.tried.Add(batch)
	}
	return nil
}

// withDestination returns a copy of keys with another encoding of the Destination.
func withDestination(keys *i2p.Keys, destination []byte) (*i2p.Keys, error) {
	dest, _, err := i2p.ParseDestination(destination)
	if err != nil {
		return nil, err
	}
	changed := i2p.Keys{Destination: dest, Encryption: keys.Encryption, Signing: keys.Signing}
	return i2p.ParseKeys(changed.Bytes()) // verifies that the keys still match
}
