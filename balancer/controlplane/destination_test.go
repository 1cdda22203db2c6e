package controlplane

import (
	"bytes"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"google.golang.org/grpc/codes"

	"github.com/onelease/onelease/balancer/sealedkeys"
	"github.com/onelease/onelease/cluster/clusterpb"
	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

func (r *rig) addDestination(name string) (keys *i2p.Keys, pending []string) {
	r.t.Helper()
	keys = testkit.Must(i2p.GenerateKeys())
	r.until("the Destination is added", func() bool {
		var err error
		pending, err = r.leader().Add(r.t.Context(), name, keys)
		return err == nil
	})
	return keys, pending
}

func (r *rig) joinBackend(destination, name string) string {
	r.t.Helper()
	reply := testkit.Must(r.leader().Invite(r.t.Context(), &clusterpb.InviteRequest{Role: "backend", Name: name, Destination: destination}))
	dir := r.t.TempDir()
	if err := Join(r.t.Context(), JoinConfig{Dir: dir, Token: testkit.Must(pki.ParseToken(reply.GetToken()))}); err != nil {
		r.t.Fatal(err)
	}
	return dir
}

// TestBackendsAreConfinedToTheirDestination checks that two backends with the same name get only
// their own Destination's delegation, ownership and status, and are removed separately.
func TestBackendsAreConfinedToTheirDestination(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.form(1)
	shop, _ := r.addDestination("shop")
	ctx, conns := t.Context(), map[string]*Conn{}
	request := &controlpb.DelegateRequest{Version: 1, Name: "web", SigType: uint32(i2p.SigEd25519), TransientKey: r.keys.Destination.SigningKey().Key}
	for _, c := range []struct {
		name, other string
		keys        *i2p.Keys
	}{{FirstDestination, "shop", r.keys}, {"shop", FirstDestination, shop}} {
		conn, address := r.leaderFor(r.joinBackend(c.name, "web")), c.keys.Destination.Base32()
		conns[c.name] = conn
		var delegation *controlpb.DelegateReply
		r.until("the backend gets a delegation", func() bool {
			delegation, _ = conn.Control.Delegate(ctx, request)
			return delegation.GetDestination() != nil
		})
		if !bytes.Equal(delegation.GetDestination(), c.keys.Destination.Bytes()) {
			t.Errorf("%s: delegation is for another Destination", c.name)
		}
		if got := testkit.Must(conn.Control.GetStatus(ctx, &controlpb.StatusRequest{Destination: c.other})).GetDestination(); got != address {
			t.Errorf("%s: GetStatus is for %s, want %s", c.name, got, address)
		}
		if all := testkit.Must(conn.Destinations(ctx)); len(all) != 1 || all[0].GetAddress() != address {
			t.Errorf("%s: Destinations = %v, want only its own", c.name, all)
		}
		_, err := conn.FetchKeys(ctx, &clusterpb.FetchKeysRequest{})
		wantCode(t, "FetchKeys", err, codes.PermissionDenied)

		stream := testkit.Must(conn.Serve(ctx))
		stream.Send(&clusterpb.FromBackend{Kind: &clusterpb.FromBackend_Hello{Hello: &clusterpb.BackendHello{Version: serveVersion, TakesChanges: true}}})
		var owner *clusterpb.Owner
		for owner.GetKey() == nil {
			stream.Send(&clusterpb.FromBackend{Kind: &clusterpb.FromBackend_Alive{Alive: &clusterpb.Alive{}}})
			owner = testkit.Must(stream.Recv()).GetOwner()
		}
		want := &clusterpb.Owner{}
		if err := testkit.Must(r.nodes[0].lookup(address)).addOwnerKeys(want); err != nil || !bytes.Equal(owner.GetKey(), want.GetKey()) {
			t.Errorf("%s: the owner has another Destination's key (%v)", c.name, err)
		}
	}

	testkit.Must(r.leader().Change(ctx, &clusterpb.ChangeRequest{Kind: clusterpb.ChangeRequest_KIND_REMOVE_BACKEND, Id: "web", Destination: "shop"}))
	if _, err := conns["shop"].Control.Delegate(ctx, request); err == nil {
		t.Error("the removed backend got a delegation")
	}
	if _, err := conns[FirstDestination].Control.Delegate(ctx, request); err != nil {
		t.Errorf("Delegate by the other Destination's backend of the same name = %v, want nil", err)
	}
	if got := r.nodes[0].first.revocations().GetNodes(); len(got) != 0 {
		t.Errorf("first Destination's revocations = %v, want none", got)
	}

	// A backend of a removed Destination does not fall back to the first.
	other := r.leaderFor(r.joinBackend("shop", "other"))
	testkit.Must(r.leader().RemoveDestination(ctx, &clusterpb.RemoveDestinationRequest{Destination: "shop"}))
	request.Name = "other"
	_, err := other.Control.Delegate(ctx, request)
	wantCode(t, "Delegate after the removal", err, codes.NotFound)
}

// TestBalancerFetchesKeys checks that a balancer that was down fetches the keys, replacing a
// damaged file, and can then lead.
func TestBalancerFetchesKeys(t *testing.T) {
	switches.SkipUnlessSlow(t)
	r := newRig(t)
	r.form(3)
	r.makeFollower(r.nodes[2])
	r.addDestination("early") // every balancer must have confirmed version 4
	address := r.nodes[2].Address()
	r.nodes[2].Kill()
	keys, pending := r.addDestination("shop")
	if !slices.Contains(pending, "b3") {
		t.Errorf("pending balancers = %v, want b3", pending)
	}
	hash := keys.Destination.Hash()
	if err := sealedkeys.DirOf(r.nodeDir(2)).Write(hash, []byte("damaged")); err != nil {
		t.Fatal(err)
	}
	n := testkit.Must(Start(Config{Dir: r.nodeDir(2), Listen: address, Secret: r.secret, Logger: r.logger}))
	r.nodes[2] = n
	t.Cleanup(n.Kill)
	r.until("b3 leads for the Destination", func() bool {
		if r.awaitLeader() != n {
			r.leader().Change(t.Context(), &clusterpb.ChangeRequest{Kind: clusterpb.ChangeRequest_KIND_TRANSFER, Id: "b3"})
		}
		return n.statusOf(hash).GetLeader()
	})

	filepath.WalkDir(r.dir, func(path string, _ fs.DirEntry, _ error) error {
		if content, _ := os.ReadFile(path); bytes.Contains(content, keys.Signing) {
			t.Errorf("%s contains the signing key", path)
		}
		return nil
	})
}

func FuzzOpenKeys(f *testing.F) {
	first, keys := testkit.Must(i2p.GenerateKeys()), testkit.Must(i2p.GenerateKeys())
	hash, sealed := keys.Destination.Hash(), testkit.Must(sealedkeys.Seal(first, keys))
	if _, err := sealedkeys.Open(first, i2p.Hash{1}, sealed); err == nil {
		f.Error("Open for another Destination succeeded, want an error")
	}
	f.Add(sealed)
	f.Add(sealed[:20])
	f.Add([]byte{})
	f.Fuzz(func(t *testing.T, file []byte) {
		if _, err := sealedkeys.Open(first, hash, file); (err == nil) != bytes.Equal(file, sealed) {
			t.Errorf("Open = %v, want success only for the original file", err)
		}
	})
}
