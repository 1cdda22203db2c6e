package clustermember

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/balancer/controlplane"
	"github.com/onelease/onelease/internal/retry"
	"github.com/onelease/onelease/internal/userfile"
)

func TestInsist(t *testing.T) {
	type reply struct {
		delay time.Duration
		err   error
	}
	lost := reply{delay: time.Hour}
	slow := reply{delay: 20 * time.Second}
	mistake := userfile.Mistake(errors.New("invalid client"))
	for _, test := range []struct {
		name    string
		replies []reply // one for each attempt
		want    error
	}{
		{"the leader is lost during the request", []reply{lost, {}}, nil},
		{"the leader is slow", []reply{slow, slow}, nil},
		{"a mistake is not repeated", []reply{{err: mistake}}, mistake},
		{"timeouts do not hide the reason", []reply{{err: controlplane.ErrNoLeader}, lost, lost, lost}, controlplane.ErrNoLeader},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				attempts := 0
				err := insist(ctx, func(ctx context.Context) error {
					next := test.replies[attempts%len(test.replies)]
					attempts++
					if !retry.Sleep(ctx, next.delay) {
						return ctx.Err()
					}
					return next.err
				})
				if !errors.Is(err, test.want) || attempts != len(test.replies) {
					t.Errorf("insist = %v after %d attempts, want %v after %d", err, attempts, test.want, len(test.replies))
				}
			})
		})
	}
}
