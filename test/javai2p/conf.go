package javai2p

import (
	"fmt"
	"os"
	"path/filepath"

	"github.com/onelease/onelease/i2p"
)

// routerConf configures a router that quickly builds one-hop tunnels in a small network, and never
// tries to reach the internet. With addressSources=local and a preset status, it does not wait for
// peers to report its address.
const routerConf = `router.networkID=99
router.reseedDisable=true
router.updateDisabled=true
router.blocklist.enable=false
router.rejectStartupTime=0
router.floodfillParticipant=%[4]t
router.inboundPool.length=1
router.inboundPool.lengthVariance=0
router.outboundPool.length=1
router.outboundPool.lengthVariance=0
time.disabled=true
time.disableOffset=true
crypto.yk.precalc.min=0
crypto.yk.precalc.max=1
i2np.allowLocal=%[6]t
i2np.bandwidth.inboundKBytesPerSecond=20000
i2np.bandwidth.outboundKBytesPerSecond=20000
i2np.upnp.enable=false
i2np.ntcp.autoip=false
i2np.ntcp.autoport=false
i2np.ntcp.hostname=%[1]s
i2np.ntcp.port=%[2]d
i2np.bindInterface=%[1]s
i2np.ntcp.bindInterface=%[1]s
i2np.udp.bindInterface=%[1]s
i2np.udp.addressSources=local
i2np.udp.host=%[1]s
i2np.udp.port=%[2]d
i2np.udp.internalPort=%[2]d
i2np.udp.status=ok
i2cp.hostname=%[3]s
i2cp.port=%[5]d
`

// prepare writes the router's configuration and its initial netDB.
func (r *Router) prepare(cfg Config, infos [][]byte) error {
	files := map[string]string{
		"router.config": fmt.Sprintf(routerConf, r.addr.Addr(), r.addr.Port(), r.i2cp.Addr(), cfg.Floodfill, r.i2cp.Port(), !cfg.Throttles) + cfg.Settings,
		// Without these files the router would start its console and its default tunnels.
		"clients.config": "# none\n",
		"logger.config":  "logger.defaultLevel=WARN\nlogger.minimumOnScreenLevel=CRIT\nlogger.flushInterval=1\n" + cfg.Log,
	}
	for _, raw := range infos {
		info, err := i2p.ParseRouterInfo(raw)
		if err != nil {
			return err
		}
		hash := info.Hash()
		name := i2p.Base64.EncodeToString(hash[:])
		files[filepath.Join("netDb", "r"+name[:1], "routerInfo-"+name+".dat")] = string(raw)
	}
	for name, text := range files {
		path := filepath.Join(r.dir, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
			return err
		}
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			return err
		}
	}
	return nil
}
