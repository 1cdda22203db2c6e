package serviceset

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/internal/graceful"
)

func TestOwnPauseIsNoLossOfTheSuccessor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		lostAt := time.Now().Add(time.Minute)
		hasPaused := false
		s := Shutdown{HasSuccessor: func() bool {
			if hasPaused {
				return time.Now().Before(lostAt)
			}
			hasPaused = true
			time.Sleep(2 * graceful.SuccessorTimeout)
			return false
		}}

		s.awaitLossOfSuccessor(t.Context())
		if waited := time.Since(lostAt).Round(time.Second); waited != graceful.SuccessorTimeout {
			t.Errorf("the loss is noticed after %v, want %v", waited, graceful.SuccessorTimeout)
		}
	})
}
