package plugin

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/internal/lib/retry"
	"github.com/onelease/onelease/internal/testkit"
)

// dutiful reports its Duty as its health, where a test can read it.
func dutiful(ctx context.Context, node backend.Node) error {
	for retry.Sleep(ctx, 20*time.Millisecond) {
		backend.ReportHealth(node, fmt.Errorf("%+v", backend.DutyOf(node)))
	}
	return nil
}

type dutyNode struct {
	backend.Node
	duty atomic.Pointer[backend.Duty]
}

func (n *dutyNode) HasFailover() bool  { return true }
func (n *dutyNode) Duty() backend.Duty { return *n.duty.Load() }

func TestPluginLearnsItsDuty(t *testing.T) {
	t.Parallel()
	node := &dutyNode{Node: newMemNode(t, slog.New(slog.DiscardHandler))}
	node.duty.Store(&backend.Duty{})
	sup := testkit.Must(New(Config{Name: "site", Path: program(t, "dutiful")}))
	done := make(chan error)
	go func() { done <- sup.Serve(t.Context(), node) }()
	t.Cleanup(func() { <-done })
	for _, duty := range []backend.Duty{{}, {Chosen: true}, {Chosen: true, Drained: true}} {
		node.duty.Store(&duty)
		want := fmt.Sprintf("Chosen:%v Drained:%v", duty.Chosen, duty.Drained)
		testkit.Until(t, "the plugin has "+want, func() bool { return strings.Contains(fmt.Sprint(sup.Health()), want) })
	}
}
