// Package renew keeps the certificate and the balancers' addresses in a node's directory up to
// date. Unlike balancer/controlplane it does not link Raft, so programs that embed a backend can use it.
//
// This package is unsupported: any release may change, move or delete it.
package renew

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/status"

	"github.com/onelease/onelease/cluster/clusterpb"
	"github.com/onelease/onelease/cluster/dialer"
	"github.com/onelease/onelease/cluster/nodedir"
	"github.com/onelease/onelease/cluster/nodepb"
	"github.com/onelease/onelease/cluster/pki"
)

// requestTimeout bounds a request to one balancer, so that the others are tried too.
const requestTimeout = 5 * time.Second

// A Node is a member of a cluster other than a balancer.
type Node struct {
	Dir         string
	Credentials *pki.Reloader
	Balancers   []string
	// Pinned means that the operator has named Balancers, so that those in Dir are not used.
	Pinned bool
	// Dial, if set, replaces TCP.
	Dial func(ctx context.Context, addr string) (net.Conn, error)
	// Report and Update, if set, are as in roster.Follow. Maintain calls them.
	Report func() *nodepb.Report
	Update func(*nodepb.NodeList)
}

// Stored returns the balancers' addresses that are currently stored in Dir, or none if they are
// Pinned.
func (n Node) Stored() []string {
	if n.Pinned {
		return nil
	}
	info, _ := nodedir.Read(n.Dir) // Upkeep reports an unreadable directory
	return info.Balancers
}

// Maintain renews the certificate when that is due, and follows the leader's node list, until ctx is
// canceled.
func (n Node) Maintain(ctx context.Context, log *slog.Logger) {
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { Hourly(ctx, log, func() error { return errors.Join(n.Credentials.Reload(), n.renew(ctx)) }) })
	if len(n.Balancers) > 0 {
		n.follow(ctx, log)
	}
}

// Upkeep renews the certificate if that is due, and stores the balancers' addresses.
func (n Node) Upkeep(ctx context.Context) error {
	return errors.Join(n.renew(ctx), n.pollAddresses(ctx))
}

func (n Node) renew(ctx context.Context) error {
	return Certificate(n.Dir, n.Credentials, func(csr []byte) ([]byte, error) {
		reply, err := call(ctx, n, func(ctx context.Context, conn *grpc.ClientConn) (*clusterpb.RenewReply, error) {
			return clusterpb.NewClusterClient(conn).Renew(ctx, &clusterpb.RenewRequest{Request: csr})
		}, func(*clusterpb.RenewReply) bool { return true })
		return reply.GetCertificates(), err
	})
}

// pollAddresses stores the balancers' addresses.
func (n Node) pollAddresses(ctx context.Context) error {
	members, err := call(ctx, n, func(ctx context.Context, conn *grpc.ClientConn) (*clusterpb.MembersReply, error) {
		return clusterpb.NewClusterClient(conn).Members(ctx, &clusterpb.MembersRequest{})
	}, func(r *clusterpb.MembersReply) bool { return r.GetLeaderAddress() != "" })
	if members == nil {
		return err
	}
	var addrs []string
	for _, m := range members.GetMembers() {
		addrs = append(addrs, m.GetAddress())
	}
	return n.store(addrs, "")
}

func (n Node) dialer() dialer.Dialer {
	return dialer.Dialer{Dial: n.Dial, TLS: pki.ClientTLS(n.Credentials, pki.Balancer, "")}
}

// call sends a request to n's balancers, as dialer.AskInTurn does.
func call[R any](ctx context.Context, n Node, request func(context.Context, *grpc.ClientConn) (*R, error), final func(*R) bool) (*R, error) {
	return dialer.AskInTurn(ctx, dialer.Union(n.Balancers, n.Stored()), func(ctx context.Context, addr string) (*R, error) {
		conn, err := n.dialer().Connect(addr)
		if err != nil {
			return nil, err
		}
		defer conn.Close()
		ctx, cancel := context.WithTimeout(ctx, requestTimeout)
		defer cancel()
		reply, err := request(ctx, conn)
		if err != nil {
			return nil, errors.New(status.Convert(err).Message())
		}
		return reply, nil
	}, final)
}

// Hourly calls renew immediately and then every hour, until ctx is canceled.
func Hourly(ctx context.Context, log *slog.Logger, renew func() error) {
	ticker := time.NewTicker(time.Hour)
	defer ticker.Stop()
	for {
		if err := renew(); err != nil && ctx.Err() == nil {
			log.Warn("cannot renew certificate; retrying in an hour", "err", err)
		}
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
	}
}

// Certificate renews a node's certificate if at most a third of its lifetime is left.
func Certificate(dir string, creds *pki.Reloader, sign func(csr []byte) ([]byte, error)) error {
	c := creds.Credentials()
	if time.Until(c.Expires()) > pki.DefaultLife/3 {
		return nil
	}
	csr, err := pki.CSR(c.Key(), c.Identity().Role, c.Identity().Name)
	if err != nil {
		return err
	}
	cert, err := sign(csr)
	if err != nil {
		return err
	}
	next, err := pki.NewCredentials(c.Key(), cert, c.CAPEM())
	if err != nil {
		return err
	}
	return errors.Join(next.Replace(dir), creds.Reload())
}
