package controlplane

import (
	"bytes"
	"crypto/aes"
	"crypto/cipher"
	"crypto/hmac"
	"crypto/sha256"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/onelease/onelease/balancer/keystore"
	"github.com/onelease/onelease/balancer/sealedkeys"
	"github.com/onelease/onelease/cluster/clusterpb"
	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/raftstate/ledger"
	"github.com/onelease/onelease/test/testkit"
)

// copyDir copies a balancer's directory, as a thief would.
func copyDir(t *testing.T, from string) (dir string) {
	t.Helper()
	dir = filepath.Join(testkit.SocketDir(t), "copy")
	err := filepath.WalkDir(from, func(path string, entry fs.DirEntry, err error) error {
		to := filepath.Join(dir, strings.TrimPrefix(path, from))
		switch {
		case err != nil:
			return err
		case entry.IsDir():
			return os.Mkdir(to, 0o700)
		case !entry.Type().IsRegular():
			return nil // skip the socket
		}
		content, err := os.ReadFile(path)
		if errors.Is(err, fs.ErrNotExist) { // a running balancer has renamed its temporary file
			return nil
		}
		return errors.Join(err, os.WriteFile(to, content, 0o600))
	})
	if err != nil {
		t.Fatal(err)
	}
	return dir
}

// TestStolenDirectory checks that a copy of a balancer's directory is not enough to connect to the
// cluster, issue certificates, run commands or get anything signed.
func TestStolenDirectory(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.form(3)
	follower := 1
	if r.awaitLeader() == r.nodes[follower] {
		follower = 2
	}
	r.nodes[follower].Kill() // so that its files are complete
	dir := copyDir(t, r.nodeDir(follower))
	r.checkNoKeys(dir)
	leader := r.leaderFor(dir)
	for what, err := range map[string]error{
		"a token": errorOf(leader.Invite(t.Context(), &clusterpb.InviteRequest{Role: "operator", Name: "eve"})),
		"a policy that hands over keys": errorOf(leader.SetPolicy(t.Context(), &clusterpb.SetPolicyRequest{
			Policy: &clusterpb.Policy{HandOverKeys: true}})),
		"a delegation":  errorOf(leader.Control.Delegate(t.Context(), &controlpb.DelegateRequest{Version: 1, Name: r.nodes[follower].Name(), SigType: 7})),
		"a certificate": r.renew(dir),
		"a removal":     errorOf(leader.Change(t.Context(), &clusterpb.ChangeRequest{Kind: clusterpb.ChangeRequest_KIND_REMOVE, Id: "b1"})),
	} {
		wantCode(t, what, err, codes.PermissionDenied)
	}
	r.checkNoCommands(dir)
}

// checkNoKeys checks that no file in dir reveals a key.
func (r *rig) checkNoKeys(dir string) {
	t := r.t
	t.Helper()
	if _, err := pki.LoadOpen(dir); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("LoadOpen = %v, want ErrNotExist", err)
	}
	if _, err := pki.LoadSealed(dir, pki.Seal{}); !errors.Is(err, pki.ErrSealed) {
		t.Errorf("LoadSealed with a guessed seal = %v, want ErrSealed", err)
	}
	if _, err := keystore.Open(filepath.Join(dir, keysName), otherSecret(t)); !errors.Is(err, keystore.ErrWrongSecret) {
		t.Errorf("keystore.Open with a guessed secret = %v, want ErrWrongSecret", err)
	}
	numFiles := 0
	err := filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || !entry.Type().IsRegular() {
			return err
		}
		content, err := os.ReadFile(path)
		for _, form := range encodingsOf(r.keys.Signing) {
			if bytes.Contains(content, []byte(form)) {
				t.Errorf("the signing key is in %s", path)
			}
		}
		numFiles++
		return err
	})
	if err != nil || numFiles < 5 {
		t.Fatalf("checked %d files, want at least 5 (err %v)", numFiles, err)
	}
}

// checkNoCommands checks that commands fail, both while the directory's balancer is not running and
// while it runs locked.
func (r *rig) checkNoCommands(dir string) {
	t := r.t
	t.Helper()
	client := r.clientOf(dir)
	if _, err := client.Commander(t.Context()); !errors.Is(err, ErrNotRunning) {
		t.Errorf("Commander without a running balancer = %v, want ErrNotRunning", err)
	}
	stolen, err := Start(Config{Dir: dir, Listener: listen(t), Logger: r.logger})
	if err != nil {
		t.Fatal(err)
	}
	defer stolen.Kill()
	if _, err := client.Commander(t.Context()); !errors.Is(err, ErrRefused) || errors.Is(err, ErrNotRunning) {
		t.Errorf("Commander with a locked balancer = %v, want ErrRefused", err)
	}
}

// TestWrittenInvitation checks that an invitation written directly to the state is refused. An
// attacker with a stolen key could become raft's leader and write one.
func TestWrittenInvitation(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.form(1)
	leader := r.awaitLeader()
	secret := bytes.Repeat([]byte{7}, 32)
	for _, role := range []string{"balancer", "operator", "backend"} {
		invite := ledger.Invite{ID: "evil-" + role, SecretDigest: sha256.Sum256(secret), Role: role, Name: "eve",
			Expires: uint32(time.Now().Add(time.Hour).Unix())}
		if _, err := leader.store.Apply(t.Context(), ledger.PutInvite(invite, time.Now())); err != nil {
			t.Fatal(err)
		}
		_, err := r.sendJoin(r.invite(role, "eve"), func(j *clusterpb.JoinRequest) {
			mac := hmac.New(sha256.New, secret)
			mac.Write(j.GetRequest())
			j.Invite, j.Secret = invite.ID, mac.Sum(nil)
		})
		wantCode(t, role+" with a proof", err, codes.PermissionDenied, "not known")
	}
}

// TestGuestInvitation checks that a tenant's invitation yields only a tenant's certificate,
// although the state stores it as a backend's.
func TestGuestInvitation(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.form(1)
	token := r.invite("guest", "sam-1")
	if got := r.awaitLeader().store.State().Invites[token.Invite].Role; got != ledger.RoleBackend {
		t.Errorf("stored invitation role = %q, want backend", got)
	}
	token.Node.Role = pki.Backend // as a dishonest tenant would
	if reply, err := r.sendJoin(token, nil); err != nil || !bytes.Contains(reply.GetCertificates(), []byte("CERTIFICATE")) {
		t.Fatal(err)
	} else if got := identityIn(t, reply.GetCertificates()); got.Role != pki.Guest || got.Name != "sam-1" {
		t.Errorf("certificate identity = %v, want guest sam-1", got)
	}
	dir := r.join("guest", "sam-2")
	if err := r.renew(dir); err != nil {
		t.Errorf("renew = %v, want nil", err)
	}
	r.remove(clusterpb.ChangeRequest_KIND_REMOVE_GUEST, "sam-2", false)
	wantCode(t, "renew after removal", r.renew(dir), codes.PermissionDenied, `guest "sam-2" was removed`)
	if err := r.renew(r.join("backend", "sam-2")); err != nil {
		t.Errorf("renew by a backend with the same name = %v, want nil", err)
	}
}

// identityIn returns the identity in the first certificate.
func identityIn(t *testing.T, certificates []byte) pki.Identity {
	t.Helper()
	block, _ := pem.Decode(certificates)
	cert, err := x509.ParseCertificate(block.Bytes)
	if err != nil {
		t.Fatal(err)
	}
	id, err := pki.IdentityOf(cert)
	if err != nil {
		t.Fatal(err)
	}
	return id
}

// restartLocked starts the first balancer again without its secret.
func (r *rig) restartLocked() *Node {
	r.t.Helper()
	first := r.nodes[0]
	first.Kill()
	again, err := Start(Config{Dir: r.nodeDir(0), Listen: first.Address(), Logger: r.logger})
	if err != nil {
		r.t.Fatal(err)
	}
	r.t.Cleanup(again.Kill)
	r.nodes[0] = again
	return again
}

// TestLockedIssuesNoCertificates checks that a locked balancer issues no certificates, suggests
// unlocking it, and does not consume tokens.
func TestLockedIssuesNoCertificates(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.secret = nil
	r.form(1)
	operator, token := r.join("operator", "op"), r.invite("frontend", "f1")
	again := r.restartLocked()
	r.lockedLeader()
	conn, err := r.clientOf(operator).To(again.Address())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	_, err = conn.Invite(t.Context(), &clusterpb.InviteRequest{Role: "frontend", Name: "f2"})
	wantCode(t, "an invitation", err, codes.FailedPrecondition, "locked", "onelease cluster unlock")
	_, err = conn.Renew(t.Context(), &clusterpb.RenewRequest{})
	wantCode(t, "a renewal", err, codes.FailedPrecondition, "locked")
	join := JoinConfig{Dir: filepath.Join(t.TempDir(), "f1"), Token: token}
	if err := Join(t.Context(), join); err == nil {
		t.Error("Join at a locked balancer succeeded, want an error")
	}
	if err := r.unlock(again, r.keys.Bytes()); err != nil {
		t.Fatal(err)
	}
	r.awaitLeader()
	if err := Join(t.Context(), join); err != nil {
		t.Errorf("Join with the same token after Unlock = %v, want nil", err)
	}
}

// unsealCAKey converts a directory to the layout of an earlier version, which has an unsealed CA
// key.
func (r *rig) unsealCAKey(dir string) {
	r.t.Helper()
	path := filepath.Join(dir, "ca.key.sealed")
	sealed, _ := os.ReadFile(path)
	cert, err := os.ReadFile(filepath.Join(dir, "ca.crt"))
	if err != nil {
		r.t.Fatal(err)
	}
	seal := sealedkeys.CASeal(r.keys)
	key, _ := pem.Decode(sealed)
	ca, _ := pem.Decode(cert)
	block, _ := aes.NewCipher(seal[:])
	gcm, _ := cipher.NewGCM(block)
	der, err := gcm.Open(nil, key.Bytes[:12], key.Bytes[12:], ca.Bytes)
	if err != nil {
		r.t.Fatal(err)
	}
	open := pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der})
	if err := errors.Join(os.WriteFile(filepath.Join(dir, "ca.key"), open, 0o600), os.Remove(path)); err != nil {
		r.t.Fatal(err)
	}
}

// TestOpenKeyIsSealed checks that a directory of an earlier version works,
// and that the CA key is sealed as soon as the balancer has the
// Destination's keys.
func TestOpenKeyIsSealed(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.form(1)
	r.nodes[0].Kill()
	r.unsealCAKey(r.nodeDir(0))
	locked, err := Start(Config{Dir: r.nodeDir(0), Listen: r.nodes[0].Address(), Logger: r.logger})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := locked.unlockedCA(); err != nil || !pki.HasOpen(r.nodeDir(0)) {
		t.Errorf("locked balancer: unlockedCA = %v, ca.key exists = %v; want nil and true", err, pki.HasOpen(r.nodeDir(0)))
	}
	locked.Kill()
	ln, err := net.Listen("tcp", r.nodes[0].Address())
	if err != nil {
		t.Fatal(err)
	}
	r.start(0, ln)
	r.join("frontend", "f2")
	if pki.HasOpen(r.nodeDir(0)) || !pki.HasSealed(r.nodeDir(0)) {
		t.Error("after unlocking, the unsealed CA key still exists or the sealed one is missing; want only the sealed key on disk")
	}
}

// TestOpenKeyThatIsPutBack checks that Unlock also seals an unsealed key that was restored after
// startup.
func TestOpenKeyThatIsPutBack(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.secret = nil
	r.form(1)
	earlier := copyDir(t, r.nodeDir(0))
	r.unsealCAKey(earlier)
	again := r.restartLocked()
	key, err := os.ReadFile(filepath.Join(earlier, "ca.key"))
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(r.nodeDir(0), "ca.key"), key, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := again.Unlock(r.keys); err != nil {
		t.Fatal(err)
	}
	if _, err := again.unlockedCA(); err != nil || pki.HasOpen(r.nodeDir(0)) {
		t.Errorf("after Unlock: unlockedCA = %v, ca.key exists = %v; want nil and false", err, pki.HasOpen(r.nodeDir(0)))
	}
}
