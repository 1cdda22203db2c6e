package controlplane

import (
	"crypto/tls"
	"crypto/x509"
	"log/slog"
	"net"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/onelease/onelease/cluster/clusterpb"
	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/cluster/nodedir"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/test/switches"
)

// remove removes a node from the cluster.
func (r *rig) remove(kind clusterpb.ChangeRequest_Kind, id string, force bool) {
	r.t.Helper()
	if _, err := r.leader().Change(r.t.Context(), &clusterpb.ChangeRequest{Kind: kind, Id: id, Force: force}); err != nil {
		r.t.Fatal(err)
	}
}

// renew renews the certificate in dir.
func (r *rig) renew(dir string) error {
	r.t.Helper()
	files, err := pki.NewReloader(dir)
	if err != nil {
		r.t.Fatal(err)
	}
	own := files.Credentials()
	csr, err := pki.CSR(own.Key(), own.Identity().Role, own.Identity().Name)
	if err != nil {
		r.t.Fatal(err)
	}
	_, err = r.leaderFor(dir).Renew(r.t.Context(), &clusterpb.RenewRequest{Request: csr})
	return err
}

// TestRemovedBalancer checks that the certificate of a removed balancer is refused although it is
// still valid.
func TestRemovedBalancer(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.form(3)
	r.makeFollower(r.nodes[2])
	r.remove(clusterpb.ChangeRequest_KIND_REMOVE, "b3", false)
	r.checkRights("removed balancer", r.leaderFor(r.nodeDir(2)), "")
	_, err := r.leaderFor(r.nodeDir(2)).Members(t.Context(), &clusterpb.MembersRequest{})
	wantCode(t, "Members", err, codes.PermissionDenied, `balancer "b3" was removed`, "new invitation")
	if err := r.raftTo(r.nodeDir(2), "b3"); err == nil {
		t.Error("removed balancer can use raft, want it refused")
	}
	if r.nodes[2].isMember("b3") && r.nodes[2].Balancer().Status().GetLeader() {
		t.Error("removed balancer is the leader")
	}
	r.nodes[2].Kill()
	again := r.start(2, listen(t)) // with its old state
	r.until("the others have a leader", func() bool { return r.awaitLeader() != again })
	r.checkRights("removed balancer after a restart", r.leaderFor(r.nodeDir(2)), "")
	again.Kill()

	dir := r.join("balancer", "b3")
	r.checkRights("new balancer with the same name", r.leaderFor(dir), "Members Enter")
	if err := r.raftTo(r.nodeDir(2), "b3"); err == nil {
		t.Error("removed balancer can use raft after its name was reused, want it refused")
	}
}

// TestRemovedLeader checks that a leader that removes itself is refused by the others.
func TestRemovedLeader(t *testing.T) {
	switches.SkipUnlessSlow(t)
	t.Parallel()
	r := newRig(t)
	r.form(3)
	old := r.awaitLeader()
	r.remove(clusterpb.ChangeRequest_KIND_REMOVE, old.Name(), false)
	r.until("another balancer is the leader", func() bool {
		for _, n := range r.nodes {
			if b := n.Balancer(); n != old && b != nil && b.Status().GetLeader() {
				conn, err := r.clientOf(old.cfg.Dir).To(n.Address())
				if err != nil {
					t.Fatal(err)
				}
				defer conn.Close()
				_, err = conn.Members(t.Context(), &clusterpb.MembersRequest{})
				wantCode(t, "Members by the old leader", err, codes.PermissionDenied, "was removed")
				return true
			}
		}
		return false
	})
}

// TestRemovedFrontend checks that a removed frontend is disconnected and refused, even by later
// leaders, until it joins again.
func TestRemovedFrontend(t *testing.T) {
	switches.SkipUnlessSlow(t)
	t.Parallel()
	r := newRig(t)
	r.form(3)
	dir, other := r.join("frontend", "f1"), r.join("frontend", "f2")
	stream, _, err := attach(t.Context(), r.leaderFor(dir).Control, "f1")
	if err != nil {
		t.Fatal(err)
	}
	_, err = r.leader().Change(t.Context(), &clusterpb.ChangeRequest{Kind: clusterpb.ChangeRequest_KIND_REMOVE_FRONTEND, Id: "f3"})
	wantCode(t, "remove an unknown frontend", err, codes.NotFound, "force it")
	r.remove(clusterpb.ChangeRequest_KIND_REMOVE_FRONTEND, "f1", false)
	for err == nil { // skip heartbeats that are in flight
		_, err = stream.Recv()
	}
	if r.awaitLeader().store.State().Frontends["f1"].Roles.Member {
		t.Error("removed frontend is still in the state")
	}
	r.checkFrontendRefused(dir)
	r.awaitLeader().Kill()
	r.checkFrontendRefused(dir)
	if _, first, err := attach(t.Context(), r.leaderFor(other).Control, "f2"); err != nil || first.GetWelcome() == nil {
		t.Errorf("attach by another frontend = %v, %v; want Welcome", first, err)
	}
	dir = r.join("frontend", "f1")
	if _, first, err := attach(t.Context(), r.leaderFor(dir).Control, "f1"); err != nil || first.GetWelcome() == nil {
		t.Errorf("attach after joining again = %v, %v; want Welcome", first, err)
	}
	if err := r.renew(dir); err != nil {
		t.Errorf("renew after joining again = %v, want nil", err)
	}
}

func (r *rig) checkFrontendRefused(dir string) {
	r.t.Helper()
	_, _, err := attach(r.t.Context(), r.leaderFor(dir).Control, "f1")
	wantCode(r.t, "attach", err, codes.PermissionDenied, `frontend "f1" was removed`)
	wantCode(r.t, "renew", r.renew(dir), codes.PermissionDenied, "was removed")
}

func TestRemovedBackendAndOperator(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.form(1)
	backend, operator := r.join("backend", "w1"), r.join("operator", "op")
	_, err := r.leader().Change(t.Context(), &clusterpb.ChangeRequest{Kind: clusterpb.ChangeRequest_KIND_REMOVE_BACKEND, Id: "w1"})
	wantCode(t, "remove a backend that has made no request", err, codes.InvalidArgument, "force it")
	r.remove(clusterpb.ChangeRequest_KIND_REMOVE_BACKEND, "w1", true)
	r.remove(clusterpb.ChangeRequest_KIND_REMOVE_OPERATOR, "op", false)
	r.checkRights("the backend", r.leaderFor(backend), "")
	r.checkRights("the operator", r.leaderFor(operator), "")
	_, err = r.leaderFor(backend).Control.Delegate(t.Context(), &controlpb.DelegateRequest{Version: 1, Name: "w1", SigType: 7})
	wantCode(t, "the backend", err, codes.PermissionDenied, `backend "w1" was removed`)
}

// TestExpiredWhileConnected checks that a connection is closed when its certificate expires.
func TestExpiredWhileConnected(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.form(1)
	leader := r.awaitLeader()
	for lifetime := 2 * time.Second; ; lifetime *= 2 { // on a busy machine the certificate may expire before it is used
		conn, err := connect(leader.Address(), dialTCP, &tls.Config{
			InsecureSkipVerify: true, Certificates: []tls.Certificate{issue(t, leader.ca.Load(), lifetime, time.Now())},
		})
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		_, err = conn.Members(t.Context(), &clusterpb.MembersRequest{})
		n := r.numConns("op")
		if err == nil && n == 1 {
			break
		}
		if lifetime > time.Minute {
			t.Fatalf("%d connections with the short-lived certificate, want 1; Members = %v", n, err)
		}
	}
	r.until("the connection is closed", func() bool { return r.numConns("op") == 0 })
}

// numConns returns the number of the named node's connections to the first balancer.
func (r *rig) numConns(name string) int {
	count := 0
	for _, client := range r.nodes[0].port.authenticatedClients() {
		if id, err := pki.IdentityOf(client.cert); err == nil && id.Name == name {
			count++
		}
	}
	return count
}

// TestNewConnectionsOfRefusedClients checks that a refused client's new connection stays open
// briefly, so that the client can read the reason.
func TestNewConnectionsOfRefusedClients(t *testing.T) {
	older, _ := net.Pipe()
	newer, _ := net.Pipe()
	now := time.Now()
	p := &port{log: slog.New(slog.DiscardHandler), conns: map[net.Conn]client{
		older: {new(x509.Certificate), now.Add(-time.Minute)},
		newer: {new(x509.Certificate), now},
	}}
	p.closeRefused(func(*x509.Certificate) error { return errRemoved }, now.Add(-time.Second))
	if older.SetDeadline(now) == nil {
		t.Error("older connection is still open, want it closed")
	}
	if newer.SetDeadline(now) != nil {
		t.Error("newer connection is closed, want it open")
	}
}

// TestUpkeep checks that Upkeep renews a frontend's certificate in time and records new balancers.
func TestUpkeep(t *testing.T) {
	r := newRig(t)
	r.form(1)
	dir := filepath.Join(r.dir, "router-1")
	if err := Join(t.Context(), JoinConfig{Dir: dir, Token: r.invite("frontend", "router-1")}); err != nil {
		t.Fatal(err)
	}
	r.add(1)
	old := issueShortLivedCert(t, r.nodes[0].ca.Load(), dir)
	client, err := NewClient(dir)
	if err != nil {
		t.Fatal(err)
	}
	if err := client.Upkeep(t.Context()); err != nil {
		t.Fatal(err)
	}
	c := client.Credentials().Credentials()
	if left := time.Until(c.Expires()); left < pki.DefaultLife-time.Hour || c.Identity() != old.Identity() {
		t.Errorf("certificate of %v is valid for %v, want the same identity and a full lifetime", c.Identity(), left)
	}
	info, err := nodedir.Read(dir)
	if want := []string{r.nodes[0].Address(), r.nodes[1].Address()}; err != nil || !slices.Equal(info.Balancers, want) {
		t.Errorf("balancers = %v, %v; want %v", info.Balancers, err, want)
	}
	before := c
	if err := client.Upkeep(t.Context()); err != nil || client.Credentials().Credentials() != before {
		t.Errorf("second Upkeep = %v, want nil and no renewal", err)
	}
}

// TestBalancerRenewsItself checks that a balancer renews its own certificate once it is unlocked,
// without help from another balancer.
func TestBalancerRenewsItself(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.form(1)
	first := r.nodes[0]
	first.Kill()
	issueShortLivedCert(t, first.ca.Load(), r.nodeDir(0))
	ln, err := net.Listen("tcp", first.Address())
	if err != nil {
		t.Fatal(err)
	}
	again := r.start(0, ln)
	r.until("the certificate is renewed", func() bool {
		return time.Until(again.creds.Credentials().Expires()) > pki.DefaultLife-time.Hour
	})
	if c, err := pki.Load(r.nodeDir(0)); err != nil || time.Until(c.Expires()) < pki.DefaultLife-time.Hour {
		t.Errorf("certificate on disk was not renewed (err %v)", err)
	}
}

// issueShortLivedCert gives the node in dir a certificate that expires in an hour.
func issueShortLivedCert(t *testing.T, ca *pki.CA, dir string) *pki.Credentials {
	t.Helper()
	c, err := pki.Load(dir)
	if err != nil {
		t.Fatal(err)
	}
	cert, err := ca.Issue(c.Identity(), c.Key().Public(), time.Hour, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	short, err := pki.NewCredentials(c.Key(), cert, ca.CertPEM())
	if err == nil {
		err = short.Replace(dir)
	}
	if err != nil {
		t.Fatal(err)
	}
	return short
}
