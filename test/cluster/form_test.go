package cluster_test

import (
	"context"
	"fmt"
	"time"

	"github.com/onelease/onelease/balancer/controlplane"
	"github.com/onelease/onelease/balancer/keystore"
	"github.com/onelease/onelease/cluster/clusterpb"
	"github.com/onelease/onelease/cluster/pki"
)

// consensusTimeout limits the wait for anything that the balancers must agree on.
const consensusTimeout = time.Minute

// formCluster creates the cluster. The first balancer initialises it, and the others join by
// invitation.
func (w *world) formCluster(identity string) {
	w.t.Helper()
	secret, err := keystore.IdentityFile(identity)
	if err != nil {
		w.t.Fatal(err)
	}
	first := w.balancers[0]
	err = controlplane.Init(controlplane.InitConfig{
		Dir: first.cfg.Dir, ID: first.name, Address: w.addresses()[0], Keys: w.keys, Secret: secret,
	})
	if err != nil {
		w.t.Fatal(err)
	}
	w.t.Cleanup(func() { w.forEachBalancer((*process).kill) })
	first.start()
	w.leader()
	for _, p := range w.balancers[1:] {
		w.join(pki.Balancer, p.name)
		p.start()
		w.until(consensusTimeout, p.name+" is a voter", func() bool { return w.isVoter(p.name) })
	}
	w.join(pki.Operator, operator)
}

func (w *world) addresses() []string {
	var addrs []string
	for _, p := range w.balancers {
		addrs = append(addrs, p.network.address(p.number))
	}
	return addrs
}

// leader waits until a balancer is the active leader and returns it.
func (w *world) leader() *process {
	w.t.Helper()
	var leader *process
	w.until(consensusTimeout, "a balancer is the leader", func() bool {
		leader = w.currentLeader()
		return leader != nil
	})
	return leader
}

// queryTimeout limits the wait for a running balancer to reply to a query.
const queryTimeout = time.Second

// currentLeader returns a balancer that reports being the leader, or nil if there is none.
func (w *world) currentLeader() (leader *process) {
	for _, p := range w.balancers {
		if a, err := p.queryState(false, queryTimeout); err == nil && a.Leads {
			leader = p
		}
	}
	return leader
}

// others returns all balancers except p.
func (w *world) others(p *process) (others []*process) {
	for _, o := range w.balancers {
		if o != p {
			others = append(others, o)
		}
	}
	return others
}

// isVoter reports whether the named balancer is a voting member of the cluster.
func (w *world) isVoter(name string) bool {
	reply, err := w.listMembers()
	for _, m := range reply.GetMembers() {
		if err == nil && m.GetId() == name {
			return m.GetVoter()
		}
	}
	return false
}

// listMembers requests the list of balancers from the leader.
func (w *world) listMembers() (reply *clusterpb.MembersReply, err error) {
	err = w.withLeader(func(ctx context.Context, leader *controlplane.Conn) (err error) {
		reply, err = leader.Members(ctx, &clusterpb.MembersRequest{})
		return err
	})
	return reply, err
}

// withLeader connects to the leader as an operator and calls do. It does not retry.
func (w *world) withLeader(do func(ctx context.Context, leader *controlplane.Conn) error) error {
	leader := w.currentLeader()
	if leader == nil {
		return controlplane.ErrNoLeader
	}
	return w.withBalancer(leader, do)
}

func (w *world) withBalancer(p *process, do func(ctx context.Context, b *controlplane.Conn) error) error {
	ctx, cancel := context.WithTimeout(w.t.Context(), 5*time.Second)
	defer cancel()
	client, err := w.client(ctx)
	if err != nil {
		return err
	}
	conn, err := client.To(p.network.address(p.number))
	if err != nil {
		return err
	}
	defer conn.Close()
	return do(ctx, conn)
}

// client returns a client with the operator's certificate. Until the operator has joined, it uses
// the credentials that the first balancer grants to local users.
func (w *world) client(ctx context.Context) (*controlplane.Client, error) {
	if client, err := controlplane.NewClient(w.dirOf(operator), w.addresses()...); err == nil {
		return client, nil
	}
	client, err := controlplane.NewClient(w.balancers[0].cfg.Dir, w.addresses()...)
	if err != nil {
		return nil, err
	}
	return client.Commander(ctx)
}

// join adds a node by invitation. It retries, because the leader may change meanwhile.
func (w *world) join(role pki.Role, name string) {
	w.t.Helper()
	var err error
	joined := func() bool {
		err = w.tryJoin(role, name)
		return err == nil
	}
	w.until(consensusTimeout, fmt.Sprintf("%s %s joins", role, name), joined)
}

func (w *world) tryJoin(role pki.Role, name string) error {
	var token *pki.Token
	err := w.withLeader(func(ctx context.Context, leader *controlplane.Conn) error {
		reply, err := leader.Invite(ctx, &clusterpb.InviteRequest{Role: string(role), Name: name})
		if err != nil {
			return err
		}
		token, err = pki.ParseToken(reply.GetToken())
		return err
	})
	if err != nil {
		return err
	}
	c := controlplane.JoinConfig{Dir: w.dirOf(name), Token: token}
	for _, p := range w.balancers {
		if role == pki.Balancer && p.name == name {
			c.Address = p.network.address(p.number)
		}
	}
	ctx, cancel := context.WithTimeout(w.t.Context(), 10*time.Second)
	defer cancel()
	return controlplane.Join(ctx, c)
}
