package clustermember

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/onelease/onelease/balancer/controlplane"
	"github.com/onelease/onelease/cluster/clusterpb"
	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/cluster/nodedir"
	"github.com/onelease/onelease/internal/beat"
	"github.com/onelease/onelease/internal/quietlog"
	"github.com/onelease/onelease/internal/retry"
)

const (
	// maintainInterval is the interval between two rounds of maintain.
	maintainInterval = time.Second
	// requestTimeout limits one round's requests to the leader.
	requestTimeout = 15 * time.Second
	// pollTimeout limits a request for the leader's status.
	pollTimeout = 5 * time.Second
	// revocationDelay is how long after a member's removal a new certificate of that name would
	// still be refused, since certificates are dated in whole seconds.
	revocationDelay = time.Second
)

// maintain brings the cluster in line with the machine's configuration whenever there is a leader,
// until ctx is canceled.
func (m *Machine) maintain(ctx context.Context) {
	if !m.cfg.OwnRouters {
		m.upkeep.Go(func() { m.pollLeader(ctx) })
	}
	var failures quietlog.Repeats
	var streak quietlog.Streak // the leader refuses a machine until it is a member
	for beat.Sleep(ctx, maintainInterval) {
		if err := m.checkCertificates(); err != nil {
			m.log.Log(ctx, failures.Level(), "cannot reissue certificates; retrying", "err", err)
		}
		if err := m.markPrivateKeys(); err != nil {
			m.log.Log(ctx, failures.Level(), "cannot mark the keys of a private site; retrying", "err", err)
		}
		if m.node.Store().Leader().ID == "" {
			continue
		}
		m.refuseClonedEdges()
		err := errors.Join(m.reconcile(ctx), m.tendKeyCopies(ctx))
		if streak.Persists(err) && ctx.Err() == nil {
			m.log.Log(ctx, failures.Level(), "cannot apply the configuration to the cluster; retrying", "err", err)
		}
	}
}

// reconcile applies changed tunnel settings, and removes the members that are no longer configured.
func (m *Machine) reconcile(ctx context.Context) error {
	m.membersMu.Lock()
	defer m.membersMu.Unlock()
	changed := slices.DeleteFunc(m.runningBackends(), func(b *Backend) bool { return !b.tunnelsPending() })
	obsolete := m.obsoleteMembers()
	if len(changed)+len(obsolete) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	leader, err := m.dialLeader(ctx)
	if err != nil {
		return err
	}
	defer leader.Close()
	for _, b := range changed {
		err = errors.Join(err, b.applyTunnels(ctx, leader))
	}
	for _, dir := range obsolete {
		err = errors.Join(err, m.removeMember(ctx, leader, dir))
	}
	return err
}

func (m *Machine) runningBackends() []*Backend {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Collect(maps.Values(m.backends))
}

// obsoleteMembers returns the directories of the members that are neither configured nor running.
func (m *Machine) obsoleteMembers() (dirs []string) {
	entries, _ := os.ReadDir(membersDir(m.cfg.Dir)) // Start has created it
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, entry := range entries {
		router, isFrontend := strings.CutPrefix(entry.Name(), frontendPrefix)
		site, isBackend := strings.CutPrefix(entry.Name(), backendPrefix)
		_, configured := m.sites[site]
		oldRouter := isFrontend && m.frontends[router] == nil && !slices.Contains(m.routers, router)
		oldSite := isBackend && m.backends[site] == nil && !configured
		if oldRouter || oldSite {
			dirs = append(dirs, filepath.Join(membersDir(m.cfg.Dir), entry.Name()))
		}
	}
	return dirs
}

// removeMember removes a member from the cluster, so that it is not reported as lost, and then
// deletes its directory. A backend's Destination and its keys stay in the cluster.
func (m *Machine) removeMember(ctx context.Context, leader *controlplane.Conn, dir string) error {
	if info, err := nodedir.Read(dir); err == nil {
		request := &clusterpb.ChangeRequest{
			Kind:  clusterpb.ChangeRequest_KIND_REMOVE_FRONTEND,
			Id:    info.Name,
			Force: true,
		}
		if strings.HasPrefix(filepath.Base(dir), backendPrefix) {
			request.Kind = clusterpb.ChangeRequest_KIND_REMOVE_BACKEND
			request.Destination = info.DestinationName
			request.DropData = true // the operator has removed the site
		}
		if _, err := leader.Change(ctx, request); err != nil && status.Code(err) != codes.NotFound {
			return fmt.Errorf("remove %s %s: %w", info.Role, info.Name, controlplane.Plain(err))
		}
		m.log.Info("member removed from the cluster", "member", filepath.Base(dir))
		retry.Sleep(ctx, revocationDelay)
	}
	return os.RemoveAll(dir)
}

// pollLeader fetches the leader's status for each backend, until ctx is canceled.
func (m *Machine) pollLeader(ctx context.Context) {
	var conn *controlplane.Conn
	var connAddr string
	disconnect := func() {
		if conn != nil {
			conn.Close()
		}
		conn = nil
	}
	defer disconnect()
	for retry.Sleep(ctx, maintainInterval/2) {
		if addr := m.node.Store().Leader().Addr; addr != connAddr || conn == nil {
			disconnect()
			if addr != "" {
				conn, _ = m.node.Client().To(addr) // retried in the next round
			}
			connAddr = addr
		}
		var polls sync.WaitGroup // concurrent, so that a leader that hangs costs one timeout
		for _, b := range m.runningBackends() {
			polls.Go(func() { b.leader.Store(b.askLeader(ctx, conn)) })
		}
		polls.Wait()
	}
}

// askLeader returns the leader's status of the site, or nil. conn may be nil.
func (b *Backend) askLeader(ctx context.Context, conn *controlplane.Conn) *controlpb.Status {
	if conn == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, pollTimeout)
	defer cancel()
	reply, _ := conn.Control.GetStatus(ctx, &controlpb.StatusRequest{Destination: b.dest.Base32()})
	if !reply.GetLeader() {
		return nil
	}
	return reply
}
