package controlplane

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/onelease/onelease/cluster/clusterpb"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/test/testkit"
)

// TestRejoinInPlace checks that a removed node gets a new key in its old directory, and keeps its
// other files.
func TestRejoinInPlace(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.form(1)
	dir := r.join("frontend", "east")
	kept, old := filepath.Join(dir, "fence.json"), testkit.Must(pki.Load(dir))
	testkit.Check(t, os.WriteFile(kept, nil, 0o600))
	token := r.invite("frontend", "east")
	if err := Join(t.Context(), JoinConfig{Dir: dir, Token: token}); !errors.Is(err, ErrExists) {
		t.Fatalf("Join in a member's directory = %v, want ErrExists", err)
	}
	testkit.Must(r.leader().Change(t.Context(), &clusterpb.ChangeRequest{Kind: clusterpb.ChangeRequest_KIND_REMOVE_FRONTEND, Id: "east", Force: true}))
	if err := Join(t.Context(), JoinConfig{Dir: dir, Token: r.invite("frontend", "west")}); !errors.Is(err, ErrExists) {
		t.Fatalf("Join under another name = %v, want ErrExists", err)
	}
	testkit.Check(t, Join(t.Context(), JoinConfig{Dir: dir, Token: token}))
	if _, err := r.clientOf(dir).Members(t.Context()); err != nil {
		t.Errorf("Members after joining again: %v", err)
	}
	if testkit.Must(pki.Load(dir)).Key().Equal(old.Key()) {
		t.Error("the node has its old key, want a new one")
	}
	if _, err := os.Stat(kept); err != nil {
		t.Errorf("the node's other file: %v", err)
	}
}
