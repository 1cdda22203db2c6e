package plugin

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

func sick(ctx context.Context, node backend.Node) error {
	backend.ReportHealth(node, errors.New("no database"))
	<-ctx.Done()
	return nil
}

func TestHealth(t *testing.T) {
	switches.SkipUnlessSlow(t)
	t.Parallel()
	await := func(r *rig, want string) {
		t.Helper()
		testkit.Until(t, "Health to report "+want, func() bool { return strings.Contains(fmt.Sprint(r.sup.Health()), want) })
	}
	await(start(t, Config{Path: program(t, "sick")}), "no database")

	r := start(t, Config{Path: program(t, "good")}, func(s *Supervisor) {
		s.timing.backoff.first, s.timing.backoff.limit = time.Hour, time.Hour
	})
	pid := r.untilRunning()
	await(r, "<nil>")
	syscall.Kill(pid, syscall.SIGSTOP)
	await(r, "is not responding")
	syscall.Kill(pid, syscall.SIGKILL)
	await(r, "no running process")
}
