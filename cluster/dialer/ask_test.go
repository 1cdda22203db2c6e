package dialer

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestAskInTurn(t *testing.T) {
	ask := func(ctx context.Context, addr string) (*string, error) {
		switch addr {
		case "hung":
			<-ctx.Done()
			return nil, ctx.Err()
		case "dead":
			return nil, errors.New("refused")
		}
		return &addr, nil
	}
	for _, test := range []struct {
		balancers, want string
		took            time.Duration
	}{
		{"leader hung", "leader", 0},
		{"dead follower leader", "leader", 0},
		{"hung hung leader", "leader", 2 * HedgeDelay},
		{"follower dead", "follower", 0},
		{"follower hung", "follower", time.Minute},
		{"dead hung", "balancer dead: refused\nbalancer hung: context deadline exceeded", time.Minute},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			start := time.Now()
			got, err := AskInTurn(ctx, strings.Fields(test.balancers), ask, func(reply *string) bool { return *reply == "leader" })
			if err != nil {
				got = new(err.Error())
			}
			if *got != test.want {
				t.Errorf("%s: result = %q, want %q", test.balancers, *got, test.want)
			}
			if took := time.Since(start); took != test.took {
				t.Errorf("%s: took %v, want %v", test.balancers, took, test.took)
			}
		})
	}
}
