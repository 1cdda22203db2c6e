package lookup

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/i2p/i2cp"
)

// TestLookAgain checks that retryLookup retries after an immediate "not found", but not after a
// slow one.
func TestLookAgain(t *testing.T) {
	broken := errors.New("connection lost")
	for name, test := range map[string]struct {
		delay    time.Duration
		answers  []error
		want     error
		attempts int
		elapsed  time.Duration
	}{
		"found":          {0, []error{nil}, nil, 1, 0},
		"found later":    {0, []error{i2cp.ErrNotFound, i2cp.ErrNotFound, nil}, nil, 3, 2 * lookupRetryDelay},
		"not found":      {0, []error{i2cp.ErrNotFound, i2cp.ErrNotFound, i2cp.ErrNotFound}, i2cp.ErrNotFound, 3, 2 * lookupRetryDelay},
		"slow not found": {12 * time.Second, []error{i2cp.ErrNotFound}, i2cp.ErrNotFound, 1, 12 * time.Second},
		"another error":  {0, []error{broken}, broken, 1, 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				attempts, startedAt := 0, time.Now()
				err := retryLookup(t.Context(), func() error {
					attempts++
					time.Sleep(test.delay)
					return test.answers[attempts-1]
				})
				if !errors.Is(err, test.want) || attempts != test.attempts || time.Since(startedAt) != test.elapsed {
					t.Errorf("retryLookup = %v after %d attempts in %v, want %v after %d in %v", err, attempts, time.Since(startedAt), test.want, test.attempts, test.elapsed)
				}
			})
		})
	}
}

// TestLookAgainEnds checks that retryLookup does not retry after its context is canceled.
func TestLookAgainEnds(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	attempts := 0
	err := retryLookup(ctx, func() error {
		attempts++
		cancel()
		return i2cp.ErrNotFound
	})
	if attempts != 1 || !errors.Is(err, i2cp.ErrNotFound) {
		t.Errorf("retryLookup made %d attempts and returned %v, want 1 and ErrNotFound", attempts, err)
	}
}
