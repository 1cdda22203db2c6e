package stock

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/test/i2pd"
	"github.com/onelease/onelease/test/testkit"
)

// TestOperator tests the operator's tools on stock routers. It checks that doctor reports, with a
// fix, every router fault that can be reproduced on a real router, that a healthy setup passes both
// before and while it runs, and that lookup attributes leases to their routers.
func TestOperator(t *testing.T) {
	i2pd.Require(t)
	t.Parallel() // this test mostly waits
	o := newOperator(t)
	o.concurrently(o.checkHealthy, o.checkPorts, o.checkHungRouter, o.checkDuplicate, o.checkClock, o.checkDisk, o.checkOption)
	o.startCluster()
	o.checkNoPublisher()
	o.startPublisher()
	o.checkRunning()
	o.concurrently(o.checkLookup, o.checkLookupNothing)
	o.checkStranger()
	o.checkWrongSetting()
	o.checkMemberAway()
}

// The routers of TestOperator: two serving routers, a publisher, one with all optional ports
// enabled, and one whose tunnels.conf uses one of the keys.
const (
	operatorMember  = 10
	operatorOther   = 11
	operatorPublish = 9
	portsRouter     = 7
	tunnelRouter    = 8
)

// Ports of portsRouter. The networks of other tests do not use them.
const (
	httpProxyPort = "127.0.0.1:24444"
	socksPort     = "127.0.0.1:24447"
	controlPort   = "127.0.0.1:24650"
)

// An operatorFixture holds the program, the routers and two keys, one of which is already in use.
type operatorFixture struct {
	*program
	t           *testing.T
	net         *i2pd.Network
	dir         string
	site, taken *i2p.Keys
	frontends   map[string]*service
	sam         map[string]string // SAM addresses of the serving routers' frontends
}

func newOperator(t *testing.T) *operatorFixture {
	t.Helper()
	o := &operatorFixture{t: t, program: buildProgram(t), dir: t.TempDir(), site: testkit.Keys(t), taken: testkit.Keys(t), frontends: map[string]*service{}}
	for name, keys := range map[string]*i2p.Keys{"site.dat": o.site, "taken.dat": o.taken} {
		if err := i2p.WriteKeyFile(o.path(name), keys, i2p.KeyBinary); err != nil {
			t.Fatal(err)
		}
	}
	o.net = i2pd.Start(t, i2pd.Config{
		Routers: 12, Floodfills: floodfills, Killable: []int{tunnelRouter, operatorMember, operatorOther},
		Args: map[int][]string{portsRouter: otherPorts(), tunnelRouter: {"--tunconf=" + o.writeTunnelsConf()}},
	})
	return o
}

func (o *operatorFixture) path(name string) string { return filepath.Join(o.dir, name) }

// otherPorts returns arguments that enable a router's optional listeners, and expose I2CP to the
// network.
func otherPorts() (args []string) {
	args = []string{"--i2cp.address=0.0.0.0"}
	for name, addr := range map[string]string{"httpproxy": httpProxyPort, "socksproxy": socksPort, "i2pcontrol": controlPort} {
		_, port, _ := strings.Cut(addr, ":")
		args = append(args, "--"+name+".enabled=true", "--"+name+".port="+port)
	}
	return args
}

// writeTunnelsConf writes a tunnels.conf with the key that is in use, and returns its path. i2pd
// resolves key files relative to its data directory, which is two levels below TMPDIR.
func (o *operatorFixture) writeTunnelsConf() string {
	key, err := filepath.Rel(os.TempDir(), o.path("taken.dat"))
	if err != nil {
		o.t.Fatal(err)
	}
	text := fmt.Sprintf("[site]\ntype = server\nhost = 127.0.0.1\nport = 9\nkeys = ../../%s\ninbound.length = 1\noutbound.length = 0\n", key)
	if err := os.WriteFile(o.path("tunnels.conf"), []byte(text), 0o600); err != nil {
		o.t.Fatal(err)
	}
	return o.path("tunnels.conf")
}

// concurrently runs the checks in parallel, since each mostly waits.
func (o *operatorFixture) concurrently(checks ...func()) {
	var checking sync.WaitGroup
	for _, check := range checks {
		checking.Go(check)
	}
	checking.Wait()
}

// until polls until ok returns true, because real routers do not announce changes. It may run
// concurrently with other checks, so a timeout fails the test without stopping it.
func (o *operatorFixture) until(timeout time.Duration, what string, ok func() bool) {
	o.t.Helper()
	began := time.Now()
	for !ok() {
		if time.Since(began) > timeout {
			o.t.Errorf("timed out waiting for %s after %v", what, timeout)
			return
		}
		time.Sleep(200 * time.Millisecond)
	}
	o.t.Logf("%s after %.1f s", what, time.Since(began).Seconds())
}

// routerFlag returns a --router flag.
func (o *operatorFixture) routerFlag(name string, number int, roles string) string {
	return fmt.Sprintf("--router=%s=%s,%s", name, o.net.Router(number).I2CPAddr(), roles)
}

// routerFlags returns the --router flags of the setup. quirk is how the routers interpret
// i2cp.dontPublishLeaseSet.
func (o *operatorFixture) routerFlags(quirk string) []string {
	return []string{
		o.routerFlag("a", operatorMember, "member,"+quirk), o.routerFlag("b", operatorOther, "member,"+quirk),
		o.routerFlag("c", operatorPublish, "publisher,"+quirk),
	}
}

// actualQuirk returns how this version of i2pd interprets i2cp.dontPublishLeaseSet, and
// oppositeQuirk returns the opposite.
func (o *operatorFixture) actualQuirk() string { return string(quirkOf(o.net.Version)) }
func (o *operatorFixture) oppositeQuirk() string {
	return map[string]string{"normal": "inverted", "inverted": "normal"}[o.actualQuirk()]
}

// consoleFlags returns flags that make doctor and lookup query the consoles of all floodfills.
func (o *operatorFixture) consoleFlags() (args []string) {
	for _, r := range o.net.Floodfills() {
		args = append(args, "--console="+r.HTTPAddr())
	}
	return args
}
