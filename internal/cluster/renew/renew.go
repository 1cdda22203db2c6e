// Package renew keeps the certificate and the balancers' addresses in a node's directory up to
// date. Unlike balancer/cluster it does not link Raft, so programs that embed a backend can use it.
package renew

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc/status"

	"github.com/onelease/onelease/balancer/cluster/clusterpb"
	"github.com/onelease/onelease/internal/cluster/dialer"
	"github.com/onelease/onelease/internal/cluster/nodedir"
	"github.com/onelease/onelease/internal/cluster/pki"
	"github.com/onelease/onelease/internal/lib/retry"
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

// addressInterval is how often the balancers' addresses are refreshed.
const addressInterval = 30 * time.Second

// Maintain calls Upkeep every hour, and updates the addresses more often, until ctx is canceled.
func (n Node) Maintain(ctx context.Context, log *slog.Logger) {
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { Hourly(ctx, log, func() error { return errors.Join(n.Credentials.Reload(), n.Upkeep(ctx)) }) })
	for !n.Pinned && retry.Sleep(ctx, addressInterval) {
		if err := n.updateAddresses(ctx); err != nil {
			log.Debug("cannot update the balancers' addresses", "err", err)
		}
	}
}

// Upkeep renews the certificate if that is due, and stores the balancers' addresses.
func (n Node) Upkeep(ctx context.Context) error {
	err := Certificate(n.Dir, n.Credentials, func(csr []byte) (cert []byte, err error) {
		err = n.call(ctx, func(ctx context.Context, c clusterpb.ClusterClient) error {
			reply, err := c.Renew(ctx, &clusterpb.RenewRequest{Request: csr})
			cert = reply.GetCertificates()
			return err
		})
		return cert, err
	})
	return errors.Join(err, n.updateAddresses(ctx))
}

func (n Node) updateAddresses(ctx context.Context) error {
	var members *clusterpb.MembersReply
	err := n.call(ctx, func(ctx context.Context, c clusterpb.ClusterClient) error {
		reply, err := c.Members(ctx, &clusterpb.MembersRequest{})
		if members = cmp.Or(reply, members); err == nil && reply.GetLeaderAddress() == "" {
			return dialer.ErrNoLeader // another balancer may know the leader
		}
		return err
	})
	if members == nil {
		return err
	}
	var addrs []string
	for _, m := range members.GetMembers() {
		addrs = append(addrs, m.GetAddress())
	}
	info, err := nodedir.Read(n.Dir)
	if err != nil || len(addrs) == 0 || slices.Equal(addrs, info.Balancers) {
		return err
	}
	info.Balancers = addrs
	return info.Write(n.Dir)
}

// call sends a request to each balancer in turn, until one succeeds.
func (n Node) call(ctx context.Context, request func(context.Context, clusterpb.ClusterClient) error) error {
	var errs []error
	for _, addr := range dialer.Union(n.Balancers, n.Stored()) {
		conn, err := dialer.Dialer{Dial: n.Dial, TLS: pki.ClientTLS(n.Credentials, pki.Balancer, "")}.Connect(addr)
		if err == nil {
			ctx, cancel := context.WithTimeout(ctx, requestTimeout)
			err = request(ctx, clusterpb.NewClusterClient(conn))
			cancel()
			conn.Close()
		}
		if err == nil {
			return nil
		}
		errs = append(errs, fmt.Errorf("balancer %s: %s", addr, status.Convert(err).Message()))
	}
	return errors.Join(errs...)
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
