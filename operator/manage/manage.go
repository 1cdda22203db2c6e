// Package manage is the operator's side of the commands that act on a running site: drains, moves, blocks, clients,
// and a cluster's members and Destinations. It decides whether a request goes to a process's control socket or to a
// cluster's leader, and carries out the commands that take several requests.
//
//	site := manage.Target{Dir: dir, Timeout: 30 * time.Second}
//	drain, err := site.NewDrain(ctx, "a")
//	err = drain.Router(ctx)
//
// It prints nothing: progress goes to the caller's functions. Its errors name the commands' flags.
// Package deploy is the same for "onelease apply", and package backupfile for backups.
//
// This package is unsupported: any release may change, move or delete it.
package manage

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/onelease/onelease/balancer/controlplane"
	"github.com/onelease/onelease/cluster/nodedir"
	"github.com/onelease/onelease/cluster/nodepb"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/machine/backendprocess"
)

// A Target is a running cluster, or a process without one.
type Target struct {
	// Dir is the directory of a process, or of a node whose certificate reaches a cluster.
	Dir string
	// Control, if set, is the process's control socket, instead of the one in Dir.
	Control string
	// Balancers, if set, are the addresses to use instead of those in Dir.
	Balancers []string
	// Destination, if set, is the name or b32 address of one of the cluster's Destinations. Requests to the
	// leader fail unless the cluster serves it.
	Destination string
	// Timeout limits each request, with its search for the leader.
	Timeout time.Duration
}

// Socket returns the path of the process's control socket.
func (t Target) Socket() string { return cmp.Or(t.Control, backendprocess.ControlPath(t.Dir)) }

// findCluster reports whether t is a cluster, and describes the node in Dir if there is one.
func (t Target) findCluster() (node nodedir.Info, isCluster bool, err error) {
	if t.Control != "" {
		return node, false, nil
	}
	node, err = nodedir.Read(t.Dir)
	if errors.Is(err, nodedir.ErrInvalid) {
		return node, false, err
	}
	return node, err == nil || len(t.Balancers) > 0, nil
}

// explainStopped adds a remedy to the error of a request to a process that does not run in Dir.
func (t Target) explainStopped(err error) error {
	if errors.Is(err, backendprocess.ErrNotRunning) && t.Control == "" {
		return fmt.Errorf("nothing is running with --dir %s: start onelease up, or give the --dir that it uses: %w", t.Dir, err)
	}
	return err
}

// Client returns a client of the cluster, with the certificate in Dir.
func (t Target) Client() (*controlplane.Client, error) {
	return controlplane.NewClient(t.Dir, t.Balancers...)
}

// A Request uses a connection to the leader. Its context expires after Target.Timeout.
type Request func(ctx context.Context, leader *controlplane.Conn) error

// Query sends a request that any node may make.
func (t Target) Query(ctx context.Context, request Request) error {
	own := func(client *controlplane.Client, _ context.Context) (*controlplane.Client, error) { return client, nil }
	return t.send(ctx, own, request)
}

// Command sends a request that only operators may make.
func (t Target) Command(ctx context.Context, request Request) error {
	return t.send(ctx, (*controlplane.Client).Commander, request)
}

// send finds the leader, and calls request. The identity function chooses the certificate.
func (t Target) send(ctx context.Context, identity func(*controlplane.Client, context.Context) (*controlplane.Client, error), request Request) error {
	client, err := t.Client()
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, t.Timeout)
	defer cancel()

	sender, err := identity(client, ctx)
	if err != nil {
		return err
	}
	leader, err := sender.AwaitLeader(ctx)
	if err != nil {
		return explainUnreachable(err)
	}
	defer leader.Close()

	if err := t.checkDestination(ctx, leader); err != nil {
		return controlplane.Plain(err)
	}
	if err := request(ctx, leader); err != nil {
		return controlplane.Plain(err)
	}
	upkeep(ctx, client)
	return nil
}

// upkeep renews an operator's certificate and stores the balancers' current addresses. Other nodes
// do this in the background while they run. If it fails, the next command retries.
func upkeep(ctx context.Context, client *controlplane.Client) {
	if client.Credentials().Credentials().Identity().Role == pki.Operator {
		_ = client.Upkeep(ctx)
	}
}

// explainUnreachable adds a remedy to the error of a search for the balancers or their leader.
func explainUnreachable(err error) error {
	if errors.Is(err, controlplane.ErrNoLeader) {
		return fmt.Errorf("%w; this machine may only be cut off, so ask another one; otherwise start more balancers, or see onelease cluster recover --help if they are lost", err)
	}
	return fmt.Errorf("%w; start one of them, or name another with --balancer", err)
}

// nodes returns the leader's node list.
func (t Target) nodes(ctx context.Context) (list *nodepb.NodeList, err error) {
	err = t.Command(ctx, func(ctx context.Context, leader *controlplane.Conn) error {
		list, err = leader.Nodes().List(ctx, &nodepb.ListRequest{})
		return err
	})
	return list, err
}
