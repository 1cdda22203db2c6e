package tunnelconf

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/onelease/onelease/cluster/privacy"
	"github.com/onelease/onelease/i2p/blind"
	"github.com/onelease/onelease/machine/upprocess"
)

func TestPrivateSites(t *testing.T) {
	a, b := blind.NewKey().Public(), blind.NewKey()
	for _, c := range []struct {
		text    string
		want    string // in the configuration or in the error
		clients []privacy.Client
	}{
		{i2pdSite + "i2cp.leaseSetType = 5", `private = "address"`, nil},
		{
			i2pdSite + "i2cp.leaseSetType = 5\ni2cp.leaseSetAuthType = 1\ni2cp.leaseSetClient.dh.210 = Alice:" + a.Base64(),
			`private = "x25519"`, []privacy.Client{{Name: "alice", Key: a}},
		},
		{
			javaSite + "option.i2cp.leaseSetType=5\noption.i2cp.leaseSetAuthType=2\noption.i2cp.leaseSetPrivKey=" + b.Base64() +
				"\noption.i2cp.leaseSetClient.psk.0=Ym9i:" + a.Base64(),
			`private = "psk"`, []privacy.Client{{Name: "shared", Key: b}, {Name: "bob", Key: a}},
		},
		{javaSite + "option.i2cp.leaseSetType=5\noption.i2cp.leaseSetSecret=" + secret, "i2cp.leaseSetSecret", nil},
		{i2pdSite + "i2cp.leaseSetType = 5\ni2cp.leaseSetAuthType = 2\ni2cp.leaseSetClient.psk.1 = a:" + secret, "44 characters", nil},
	} {
		d := newDataDir(t)
		o := Options{OwnRouters: []upprocess.OwnRouter{{Name: "r", Access: "router.access"}}, CopyKeys: filepath.Join(d.path, "copies")}
		got, ok := d.run(o, d.write("tunnels", c.text))
		if !strings.Contains(got, c.want) || ok != strings.HasPrefix(c.want, "private") || strings.Contains(got, secret) || strings.Contains(got, a.Base64()) {
			t.Errorf("%s\nimport succeeded: %v; want %q and no key in:\n%s", c.text, ok, c.want, got)
		}
		if c.clients != nil && !strings.HasSuffix(read(t, filepath.Join(o.CopyKeys, "web.clients")), "\n"+privacy.FormatClients(c.clients)) {
			t.Errorf("%s\nthe file of clients does not list %v", c.text, c.clients)
		}
	}
}
