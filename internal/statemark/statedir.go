package statemark

import (
	"path/filepath"
	"slices"

	"github.com/onelease/onelease/internal/userfile"
)

// stateFiles identify a state directory. A name that other programs use too, such as "lock" in /var, does not.
var stateFiles = []string{
	Name, "ledger.bin", "destination.dat", // a site
	"node.key", "raft.db", // a member of a cluster
	"router.keys", "router.access", "restart.key", // a router, including i2pd
	"crashes/lock", // any role of the command, also if all of its sites have subdirectories
}

// IsStateDir reports whether dir holds the state of a site, node or router. Everything below it is
// secret, since even a list of peers identifies a router.
func IsStateDir(dir string) bool {
	exists := func(name string) bool { return userfile.Exists(filepath.Join(dir, name)) }
	// The directory of an embedded router behind an edge may contain only two caches. Both must exist,
	// because an ordinary site may contain a file with either name.
	return slices.ContainsFunc(stateFiles, exists) || (exists("netdb") && exists("peers.json"))
}
