package clustermember

import (
	"context"
	"errors"
	"time"

	"github.com/onelease/onelease/internal/retry"
	"github.com/onelease/onelease/internal/userfile"
)

// retryDelay is the delay between the attempts of insist.
const retryDelay = 100 * time.Millisecond

// insist repeats an exchange with the leader until it succeeds, fails with a userfile.ErrMistake, or ctx is done.
//
// Each attempt has its own timeout, since a leader that is lost during a request never replies, while its successor
// would. The timeout doubles when it expires, for a leader that is merely slow.
//
// If all attempts fail, the error is the last one that is not merely a timeout, if there is one.
func insist(ctx context.Context, attempt func(context.Context) error) error {
	var reason error
	timeout := requestTimeout
	for {
		attemptCtx, cancel := context.WithTimeout(ctx, timeout)
		err := attempt(attemptCtx)
		expired := hasExpired(attemptCtx)
		cancel()
		if err == nil || errors.Is(err, userfile.ErrMistake) {
			return err
		}

		if expired {
			timeout *= 2
		}
		if reason == nil || !expired {
			reason = err
		}
		if !retry.Sleep(ctx, retryDelay) {
			return reason
		}
	}
}

// hasExpired reports whether ctx is done, or past its deadline. gRPC can notice that before ctx does.
func hasExpired(ctx context.Context) bool {
	deadline, _ := ctx.Deadline()
	return ctx.Err() != nil || !time.Now().Before(deadline)
}
