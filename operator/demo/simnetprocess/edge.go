package simnetprocess

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router"
	"github.com/onelease/onelease/i2p/router/edgedir"
)

// privateEdgeMark is the first line of privateEdgeConfig.
const privateEdgeMark = "# Written by onelease simnet, for its private network only.\n"

// privateEdgeConfig is the format string for the i2pd.conf of an edge in simnet. Its arguments are
// the network's ID, a loopback address and a port. The settings keep i2pd from contacting anything
// outside this machine.
const privateEdgeConfig = privateEdgeMark + `netid = %[1]s
host = %[2]s
address4 = %[2]s
port = %[3]d
nat = false
# This allows loopback peers. Never set it on the public network.
reservedrange = false
bandwidth = X
log = stdout
loglevel = error
http.enabled = false
httpproxy.enabled = false
socksproxy.enabled = false
sam.enabled = false
i2cp.enabled = false
upnp.enabled = false
nettime.enabled = false
ssu2.enabled = false
addressbook.enabled = false
reseed.threshold = 0
reseed.file = /nonexistent
reseed.urls =
reseed.yggurls =
`

// CheckEdgeDir returns an error unless simnet may use dir. The directory must be missing, empty, or
// left by an earlier run of simnet.
func CheckEdgeDir(dir string) error {
	if entries, err := os.ReadDir(dir); errors.Is(err, fs.ErrNotExist) || (err == nil && len(entries) == 0) {
		return nil
	}
	if config, _ := os.ReadFile(filepath.Join(dir, "i2pd.conf")); !strings.HasPrefix(string(config), privateEdgeMark) {
		return fmt.Errorf("--edge %s exists, and was not created by simnet: name a new directory", dir)
	}
	return nil
}

// writeEdgeDir prepares the data directory of an i2pd that joins the private network of the given
// routers. Each edge must have a different number.
func writeEdgeDir(dir string, number int, routers []*router.Router) error {
	netDB := filepath.Join(dir, edgedir.NetDB)
	if err := os.RemoveAll(netDB); err != nil { // remove the RouterInfos of an earlier run
		return err
	}
	for _, r := range routers {
		hash := r.Hash()
		name := i2p.Base64.EncodeToString(hash[:])
		path := filepath.Join(netDB, "r"+name[:1], "routerInfo-"+name+".dat")
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, r.Info().Bytes(), 0o600)); err != nil {
			return err
		}
	}
	host := fmt.Sprintf("127.254.%d.1", number%256) // in a /16 that the network's routers do not use
	config := fmt.Sprintf(privateEdgeConfig, routers[0].Info().Options["netId"], host, edgedir.FreePort(host))
	// Without a tunnels.conf of its own, Debian's i2pd would start the tunnels in /etc/i2pd.
	return errors.Join(os.WriteFile(filepath.Join(dir, "tunnels.conf"), nil, 0o600), os.WriteFile(filepath.Join(dir, "i2pd.conf"), []byte(config), 0o600))
}
