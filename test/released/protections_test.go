package released_test

import (
	"bytes"
	"errors"
	"io/fs"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/onelease/onelease/cluster/privacy"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/blind"
	"github.com/onelease/onelease/machine/backendprocess"
	"github.com/onelease/onelease/machine/clustermember"
	"github.com/onelease/onelease/machine/sitestate"
	"github.com/onelease/onelease/raftstate"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/goldenfiles"
)

// keysIn returns the keys of one of the sites that release 0.5 has recorded.
func keysIn(t *testing.T, siteDir string) *i2p.Keys {
	return readKeys(t, filepath.Join("0.5/up", siteDir, "destination.dat"))
}

func restoredCopyOf(t *testing.T, name string) string {
	content := []byte(goldenfiles.Read(t, name))
	r := clustermember.Restoration{Dir: testkit.SocketDir(t), Keys: keysIn(t, ""), Backup: testkit.Must(raftstate.ReadBackup(bytes.NewReader(content)))}
	testkit.Check(t, r.Run())
	return r.Dir
}

// TestProtections checks that the blocks and clients of release 0.5 hold, although no setting names them.
func TestProtections(t *testing.T) {
	switches.SkipUnlessLong(t)
	t.Parallel()
	for _, c := range []struct {
		name      string
		open      func(*testing.T, string) string
		version   uint32 // of a cluster's state
		auth      blind.Auth
		hasBlocks bool
	}{
		{"machine-v6", copyOf, 6, "", true},
		{"machine-v7", copyOf, 7, blind.PSK, true},
		{"private", copyOf, 0, blind.PSK, true},
		{"machine-v6.backup", restoredCopyOf, 6, "", true},
		{"machine-v7.backup", restoredCopyOf, 7, blind.PSK, true},
		{"private.backup", restoredCopyOf, 0, blind.PSK, false}, // that release did not save them
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			dir, shop := c.open(t, "0.5/"+c.name), keysIn(t, "sites/shop")
			settings := testkit.Must(testkit.Must(sitestate.Find(dir, shop.Destination.Hash())).Settings(shop))
			if got := settings.Reply("").GetClients(); c.auth != "" && !slices.Equal(got, []string{"alice", "carol"}) {
				t.Errorf("clients = %q, want alice and carol", got)
			}

			process, _ := runSites(t, dir, c.version != 0)
			if m, _ := process.Member(); m != nil {
				store := m.Node().Store()
				testkit.Until(t, "the log is replayed", func() bool { return store.Barrier(t.Context()) == nil })
				if got := store.State().Version; got != c.version {
					t.Errorf("state version = %d, want %d", got, c.version)
				}
			}
			if got, want := process.Sites()[2].Address(), privacy.Address(shop.Destination, c.auth); got != want {
				t.Errorf("address of shop = %s, want %s", got, want)
			}
			testkit.Until(t, "the key file of shop, if there is one, has its privacy", func() bool {
				keys, err := i2p.ReadKeyFile(filepath.Join(dir, "sites/shop/destination.dat"))
				return errors.Is(err, fs.ErrNotExist) || (err == nil && keys.Privacy() == string(c.auth))
			})
			if !c.hasBlocks {
				return
			}

			want := 1
			if time.Now().Year() < 2036 { // when the second block expires
				want = 2
			}
			testkit.Until(t, "the visitors of blog are blocked", func() bool {
				sites := testkit.Must(backendprocess.AskVisitors(t.Context(), process.Control(), backendprocess.VisitorRequest{Site: "blog"}))
				return len(sites[0].Blocked) >= want
			})
		})
	}
}
