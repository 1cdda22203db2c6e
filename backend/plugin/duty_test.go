package plugin

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/backend/healthcheck"
	"github.com/onelease/onelease/internal/retry"
	"github.com/onelease/onelease/test/testkit"
)

// dutiful reports its Duty as its health, where a test can read it. It works until it is a candidate.
func dutiful(ctx context.Context, node backend.Node) error {
	endWork := backend.BeginWork(node)
	for retry.Sleep(ctx, 20*time.Millisecond) {
		duty := backend.DutyOf(node)
		backend.ReportHealth(node, healthcheck.MarkBusy(fmt.Errorf("%+v at %s", duty, backend.AddressOf(node))))
		if duty.Candidate {
			endWork()
		}
	}
	return nil
}

type dutyNode struct {
	backend.Node
	duty    atomic.Pointer[backend.Duty]
	working atomic.Bool
}

func (n *dutyNode) BeginWork() func() {
	n.working.Store(true)
	return func() { n.working.Store(false) }
}

func (n *dutyNode) Address() string    { return "private.b32.i2p" }
func (n *dutyNode) HasFailover() bool  { return true }
func (n *dutyNode) Duty() backend.Duty { return *n.duty.Load() }

func TestPluginLearnsItsDuty(t *testing.T) {
	t.Parallel()
	node := &dutyNode{Node: newMemNode(t, slog.New(slog.DiscardHandler))}
	node.duty.Store(&backend.Duty{})
	sup := testkit.Must(New(Config{Name: "site", Path: program(t, "dutiful"), StartLimit: testkit.HangLimit}))
	done := make(chan error)
	go func() { done <- sup.Serve(t.Context(), node) }()
	t.Cleanup(func() { <-done })
	for _, duty := range []backend.Duty{{}, {Chosen: true}, {Chosen: true, Drained: true}} {
		node.duty.Store(&duty)
		want := fmt.Sprintf("Chosen:%v Drained:%v", duty.Chosen, duty.Drained)
		testkit.Until(t, "the plugin has "+want, func() bool { return strings.Contains(fmt.Sprint(sup.Health()), want) })
	}
	if err := sup.Health(); !strings.Contains(fmt.Sprint(err), "at "+node.Address()) {
		t.Errorf("Health = %v, want the site's address in it", err)
	}
	if err := sup.Health(); !errors.Is(err, healthcheck.ErrBusy) {
		t.Errorf("Health = %v, want the plugin's mark that it is only busy", err)
	}

	node.duty.Store(&backend.Duty{OneAtATime: true})
	testkit.Until(t, "the plugin's work delays the move", node.working.Load)
	node.duty.Store(&backend.Duty{OneAtATime: true, Candidate: true})
	testkit.Until(t, "the work has finished", func() bool {
		return !node.working.Load() && strings.Contains(fmt.Sprint(sup.Health()), "OneAtATime:true Candidate:true")
	})
}
