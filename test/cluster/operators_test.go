package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/onelease/onelease/balancer/controlplane"
	"github.com/onelease/onelease/cluster/clusterpb"
	"github.com/onelease/onelease/cluster/pki"
)

// operators simulates cluster operators. It makes changes while faults are injected, and records
// which ones were acknowledged.
type operators struct {
	w      *world
	stop   context.CancelFunc
	wg     sync.WaitGroup
	policy int64 // value of the last SetPolicy call

	mu             sync.Mutex
	invites        []*pki.Token // acknowledged and unused
	usedInvites    []string     // IDs of used invitations
	inviteAttempts int
}

const (
	// inviteInterval is the time between invitations. They are cheap writes whose loss is easy to
	// detect.
	inviteInterval = 200 * time.Millisecond
	// readInterval is the time between reads of the leader's state.
	readInterval = time.Second
)

func (w *world) startOperators() *operators {
	ctx, stop := context.WithCancel(w.t.Context())
	o := &operators{w: w, stop: stop}
	o.wg.Go(func() { every(ctx, inviteInterval, o.invite) })
	o.wg.Go(func() { every(ctx, readInterval, func() { _ = w.readIssued() }) }) // there may be no leader
	w.t.Cleanup(o.close)
	return o
}

func (o *operators) close() {
	o.stop()
	o.wg.Wait()
}

// invite asks the leader to create an invitation. If the outcome is unknown, the invitation is not
// checked later, because its ID is unknown too.
func (o *operators) invite() {
	o.mu.Lock()
	o.inviteAttempts++
	name := fmt.Sprintf("guest-%d", o.inviteAttempts)
	o.mu.Unlock()
	_ = o.w.withLeader(func(ctx context.Context, leader *controlplane.Conn) error {
		ctx, cancel := context.WithTimeout(ctx, queryTimeout)
		defer cancel()
		reply, err := leader.Invite(ctx, &clusterpb.InviteRequest{Role: string(pki.Frontend), Name: name})
		if err != nil {
			return err
		}
		token, err := pki.ParseToken(reply.GetToken())
		if err != nil {
			return err
		}
		o.mu.Lock()
		defer o.mu.Unlock()
		o.invites = append(o.invites, token)
		return nil
	})
}

// setPolicy writes a new policy. Policies differ only in the drain limit, which has no effect here,
// but each change makes the leader take over again.
func (o *operators) setPolicy() {
	o.policy++
	o.w.history.recordOperation(write{"policy", o.policy}, func() any {
		err := o.w.withLeader(func(ctx context.Context, leader *controlplane.Conn) error {
			limit := policyBase + time.Duration(o.policy)*time.Millisecond
			_, err := leader.SetPolicy(ctx, &clusterpb.SetPolicyRequest{Policy: &clusterpb.Policy{DrainLimitMs: limit.Milliseconds()}})
			return err
		})
		if err != nil {
			return nil
		}
		return true
	})
}

// drain takes a serving router out of service, or puts it back.
func (o *operators) drain(frontend string, on bool) {
	value := int64(0)
	if on {
		value = 1
	}
	o.w.history.recordOperation(write{"drain of " + frontend, value}, func() any {
		err := o.w.withLeader(func(ctx context.Context, leader *controlplane.Conn) error {
			_, err := leader.Drain(ctx, &clusterpb.DrainRequest{Frontend: frontend, Off: !on})
			return err
		})
		if err != nil {
			return nil
		}
		return true
	})
}

// joinOnce joins a node with token and checks that the token cannot be reused.
func (o *operators) joinOnce(token *pki.Token) {
	o.w.t.Helper()
	join := func(dir string) error {
		ctx, cancel := context.WithTimeout(o.w.t.Context(), 10*time.Second)
		defer cancel()
		return controlplane.Join(ctx, controlplane.JoinConfig{Dir: o.w.dirOf(dir), Token: token})
	}
	if err := join(token.Node.Name); err != nil {
		o.w.t.Errorf("node %s cannot join: %v", token.Node.Name, err)
		return
	}
	o.mu.Lock()
	o.usedInvites = append(o.usedInvites, token.Invite)
	o.mu.Unlock()
	if err := join(token.Node.Name + "-again"); !errors.Is(err, controlplane.ErrRefused) {
		o.w.t.Errorf("Join with a used token = %v, want ErrRefused", err)
	}
}

const policyBase = 10 * time.Minute

// check verifies that the leader's state contains every acknowledged invitation except those that
// were used.
func (o *operators) check() {
	o.w.t.Helper()
	o.mu.Lock()
	acknowledged, used := slices.Clone(o.invites), slices.Clone(o.usedInvites)
	o.mu.Unlock()
	a := o.read()
	for _, token := range acknowledged {
		if !slices.Contains(a.Invites, token.Invite) {
			o.w.t.Errorf("acknowledged invitation %s is missing from the state, which has %d invitations", token.Invite, len(a.Invites))
		}
	}
	for _, id := range used {
		if slices.Contains(a.Invites, id) {
			o.w.t.Errorf("used invitation %s is still in the state, want it removed", id)
		}
	}
}

// read returns the leader's state and records the value of each setting in the history.
func (o *operators) read() (a nodeState) {
	o.w.t.Helper()
	o.w.until(time.Minute, "the leader's state is read", func() bool {
		began := time.Now()
		var err error
		if a, err = o.w.leader().queryState(true, 10*time.Second); err != nil {
			return false
		}
		o.w.history.recordRead("policy", policyOf(a), began)
		for _, name := range o.w.frontendNames() {
			drained := int64(0)
			if slices.Contains(a.Drained, name) {
				drained = 1
			}
			o.w.history.recordRead("drain of "+name, drained, began)
		}
		return true
	})
	return a
}

// takeInvite removes and returns an acknowledged, unused invitation.
func (o *operators) takeInvite() *pki.Token {
	o.mu.Lock()
	defer o.mu.Unlock()
	last := len(o.invites) - 1
	token := o.invites[last]
	o.invites = o.invites[:last]
	return token
}

func policyOf(a nodeState) int64 {
	if a.DrainLimit == 0 {
		return 0
	}
	return (a.DrainLimit - policyBase).Milliseconds()
}

// count returns the number of acknowledged and attempted invitations.
func (o *operators) count() (acknowledged, tried int) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return len(o.invites) + len(o.usedInvites), o.inviteAttempts
}
