package backupfile

import (
	"strings"
	"testing"

	"github.com/onelease/onelease/balancer/keystore"
	"github.com/onelease/onelease/machine/clustermember"
	"github.com/onelease/onelease/raftstate"
	"github.com/onelease/onelease/raftstate/ledger"
	"github.com/onelease/onelease/raftstate/statepb"
	"github.com/onelease/onelease/test/testkit"
)

// clusterFile returns the backup of a cluster that east leads. Either of its copies of the keys may be empty.
func clusterFile(ownKeys, leadersKeys string) *File {
	f := &File{Backup: new(raftstate.Backup)}
	f.legacy.Keys = []byte(ownKeys)
	f.Backup.Cluster, f.Backup.Node, f.Backup.State = "c", "east", ledger.New()
	f.Backup.Origin = &statepb.BackupOrigin{FirstSite: "main", SealedKeys: []byte(leadersKeys)}
	return f
}

func TestNotesSayHowTheKeysAreStored(t *testing.T) {
	single := clusterFile("sealed", "")
	single.Backup.Cluster = ""
	blog := clusterFile("sealed", "")
	blog.Backup.Origin.FirstSite = "blog"

	for name, c := range map[string]struct {
		file   *File
		secret *keystore.Secret
		want   string
	}{
		"passphrase for the backup alone": {clusterFile("sealed", ""), nil, "site/destination.dat has the keys unencrypted"},
		"first site with a name":          {blog, nil, "site/sites/blog/destination.dat has the keys unencrypted"},
		"key file for encrypted keys":     {clusterFile("", "sealed"), nil, "each start also needs --keys"},
		"leader's passphrase":             {clusterFile("", "sealed"), new(keystore.Secret), ""},
		"no passphrase":                   {clusterFile("", ""), nil, ""},
		"no cluster":                      {single, nil, ""},
	} {
		notes := c.file.Notes(&clustermember.Restoration{Dir: "site", Keys: testkit.Keys(t), Secret: c.secret})
		text := strings.Join(notes, "\n")
		if !strings.Contains(text, c.want) || strings.Contains(text, "encrypted") != (c.want != "") {
			t.Errorf("%s: notes = %q, want %q about the keys", name, notes, c.want)
		}
	}
}
