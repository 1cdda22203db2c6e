package controlplane

import (
	"crypto/x509"
	"encoding/pem"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/cluster/clusterpb"
	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/cluster/nodepb"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/test/testkit"
)

// refusesLater reports whether the leader refuses a certificate that a machine issues tomorrow.
func (r *rig) refusesLater(role pki.Role, name string) bool {
	leader := r.awaitLeader()
	id := pki.Identity{Cluster: leader.info.Cluster, Role: role, Name: name}
	key := testkit.Must(pki.NewKey())
	block, _ := pem.Decode(testkit.Must(leader.ca.Load().Issue(id, key.Public(), 0, time.Now().Add(24*time.Hour))))
	return errors.Is(leader.checkCertificate(testkit.Must(x509.ParseCertificate(block.Bytes))), errRemoved)
}

// TestRemovedMachineStaysRemoved checks that no certificate readmits a machine, but that a token does.
func TestRemovedMachineStaysRemoved(t *testing.T) {
	t.Parallel()
	for name, prepare := range map[string]func(*rig){
		"a member":                  func(*rig) {},
		"only its balancer removed": func(r *rig) { r.remove(clusterpb.ChangeRequest_KIND_REMOVE, "b2", false) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newRig(t)
			r.form(2)
			r.makeFollower(r.nodes[1])
			check := func(when string, want bool) {
				t.Helper()
				for role, name := range map[pki.Role]string{pki.Balancer: "b2", pki.Frontend: "b2.new", pki.Backend: "b2", pki.Operator: "b2"} {
					if got := r.refusesLater(role, name); got != want {
						t.Errorf("%s, %s %s is refused: %t, want %t", when, role, name, got, want)
					}
				}
				isBackend := func(r *controlpb.Revocation) bool { return r.GetRole() == "backend" && r.GetName() == "b2" }
				if got := slices.ContainsFunc(r.awaitLeader().revocations(nil).GetNodes(), isBackend); got != want {
					t.Errorf("%s, frontends refuse backend b2: %t, want %t", when, got, want)
				}
			}

			prepare(r)
			check("before the removal", false)

			testkit.Must(r.leader().Nodes().RemoveMachine(t.Context(), &nodepb.RemoveMachineRequest{Name: "b2"}))
			check("after the removal", true)
			if r.refusesLater(pki.Frontend, "b20.a") || r.refusesLater(pki.Operator, "b2.alice") {
				t.Error("a node that does not belong to the machine is refused")
			}

			r.join("balancer", "b2")
			check("after a join", false)
		})
	}
}

// TestExpiryIsNoRemoval covers a connection that outlives its certificate, as after each ordinary renewal.
func TestExpiryIsNoRemoval(t *testing.T) {
	ca := testkit.Must(pki.NewCA(pki.NewCluster()))
	id := pki.Identity{Cluster: ca.Cluster(), Role: pki.Balancer, Name: "b2"}
	key := testkit.Must(pki.NewKey())
	block, _ := pem.Decode(testkit.Must(ca.Issue(id, key.Public(), time.Minute, time.Now().Add(-2*time.Minute))))

	err := new(Node).checkCertificate(testkit.Must(x509.ParseCertificate(block.Bytes)))
	if err == nil || strings.Contains(err.Error(), "join") {
		t.Errorf("checkCertificate = %v, want a refusal without the advice to join", err)
	}
}
