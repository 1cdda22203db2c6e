package oneleaserouters

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/test/i2pd"
	"github.com/onelease/onelease/test/testkit"
)

// These tests run other programs beside the link address. Their control is an address as release 0.7 added it.
const (
	visibleAddress    = "22.3.4.5"
	addVisibleAddress = "ip address add " + visibleAddress + "/32 dev lo scope host label lo:onelease"
)

// launch runs a program on the machine until the test ends.
func (e *lonelyEdge) launch(name string, args ...string) *i2pd.Process {
	t := e.t
	process := i2pd.NewProcess(name, filepath.Join(t.TempDir(), "out"))
	testkit.Check(t, process.Launch(e.machine.Command(args...)))
	t.Cleanup(func() {
		process.Kill()
		if t.Failed() {
			t.Logf("last output of %s: %q", name, process.LastWords(10))
		}
	})
	return process
}

// privateJava keeps Java I2P off the public network, and leaves its choice of addresses at the defaults.
const privateJava = `router.networkID=99
router.reseedDisable=true
router.updateDisabled=true
time.disabled=true
i2np.upnp.enable=false
crypto.yk.precalc.min=0
crypto.yk.precalc.max=1
`

// startJava runs Java I2P behind a NAT. The result returns the host of each address in its RouterInfo.
func (e *lonelyEdge) startJava() (hosts func() []string) {
	t, dir := e.t, e.t.TempDir()
	jars := testkit.Must(filepath.Glob(filepath.Join(testkit.Must(i2pd.CacheDir()), "java-i2p-*[0-9]")))
	if len(jars) == 0 {
		t.Fatal("no Java I2P: run make routers")
	}
	e.connect("lan", "192.168.1")
	testkit.WriteFile(t, filepath.Join(dir, "router.config"), privateJava, 0o600)
	testkit.WriteFile(t, filepath.Join(dir, "clients.config"), "# none\n", 0o600)
	e.launch("Java I2P", "env", "-C", dir, "java", "-Xmx160m", "-XX:TieredStopAtLevel=1", "-Djava.net.preferIPv4Stack=true",
		"-Di2p.dir.base="+dir, "-Di2p.dir.config="+dir, "-cp", filepath.Join(jars[len(jars)-1], "*"), "net.i2p.router.Router")

	return func() (hosts []string) {
		content, _ := os.ReadFile(filepath.Join(dir, "router.info")) // it may be missing or incomplete
		if info, err := i2p.ParseRouterInfo(content); err == nil {
			for _, a := range info.Addresses {
				hosts = append(hosts, a.Options["host"])
			}
		}
		return hosts
	}
}

func TestJavaDoesNotPublishLinkAddress(t *testing.T) {
	e, control := newLonelyEdge(t), newLonelyEdge(t)
	control.machine.Shell(t, "%s setup link-address --undo; %s", e.program, addVisibleAddress)
	hosts, controlHosts := e.startJava(), control.startJava()

	testkit.Within(t, 4*time.Minute, "both routers have transports, and the control publishes its address", func() bool {
		time.Sleep(200 * time.Millisecond)
		return slices.Contains(controlHosts(), visibleAddress) && len(hosts()) >= len(controlHosts())
	})
	if got := strings.Join(hosts(), ""); got != "" || !e.link().IsValid() {
		t.Errorf("beside the link address %v, Java I2P publishes the hosts %q, want none", e.link(), hosts())
	}
}

// runNetworkManager is a script that runs the NetworkManager in $1 with an /etc, /run and /var/lib of its own.
// Without a writable /sys, NetworkManager does not wait for udev.
const runNetworkManager = `
accounts=$(cat /etc/passwd)
for dir in /run /var/lib /etc; do mount -t tmpfs -o mode=755 tmpfs $dir; done
mount -t sysfs -o ro sysfs /sys
mkdir /etc/NetworkManager /run/dbus
echo "$accounts" >/etc/passwd
printf '[main]\nauth-polkit=false\ndns=none\nhostname-mode=none\n' >/etc/NetworkManager/NetworkManager.conf
export LD_LIBRARY_PATH="$2"
"$1/usr/bin/dbus-daemon" --session --address unix:path=/run/dbus/system_bus_socket --fork
exec "$1/usr/sbin/NetworkManager" --debug
`

// startNetworkManager returns a function that runs nmcli, once NetworkManager has adopted lo.
func (e *lonelyEdge) startNetworkManager() (nmcli func(args string)) {
	t := e.t
	root := filepath.Join(filepath.Dir(testkit.Must(i2pd.CacheDir())), "network-manager")
	if _, err := os.Stat(root); err != nil {
		t.Fatalf("%v: run make routers", err)
	}
	libraries := slices.Concat(testkit.Must(filepath.Glob(root+"/lib/*-linux-*")), testkit.Must(filepath.Glob(root+"/usr/lib/*-linux-*")))
	path := strings.Join(libraries, ":")
	manager := e.launch("NetworkManager", "unshare", "--mount", "--uts", "--pid", "--mount-proc", "--kill-child", "sh", "-ec", runNetworkManager, "sh", root, path)

	command := fmt.Sprintf("LD_LIBRARY_PATH=%s nsenter --mount --target %d --pid=/proc/%[2]d/ns/pid_for_children %s/usr/bin/nmcli ", path, manager.Pid(), root)
	testkit.Within(t, time.Minute, "NetworkManager has its own mounts, and has adopted lo", func() bool {
		time.Sleep(200 * time.Millisecond)
		if _, err := os.Stat(fmt.Sprintf("/proc/%d/root/etc/group", manager.Pid())); err == nil {
			return false // nmcli would reach the machine's own NetworkManager
		}
		out, _ := e.machine.Command("sh", "-c", command+"--terse --fields device,state device").Output()
		return strings.Contains(string(out), "lo:connected")
	})
	return func(args string) { e.machine.Shell(t, "%s", command+args) }
}

func TestNetworkManagerLeavesLinkAddress(t *testing.T) {
	e := newLonelyEdge(t)
	link := e.link()
	e.start(e.machine)
	site := e.startSite()
	site.await("edge connected", 1)
	e.machine.Shell(t, addVisibleAddress)

	nmcli := e.startNetworkManager()
	nmcli("networking off")
	testkit.Within(t, time.Minute, "NetworkManager removes the control", func() bool {
		time.Sleep(200 * time.Millisecond)
		return !strings.Contains(e.output("ip", "address"), visibleAddress)
	})
	nmcli("networking on")
	nmcli("connection add type loopback con-name mine ifname lo")
	nmcli("connection up mine")
	nmcli("connection down mine")

	if got := e.link(); got != link {
		t.Errorf("link address = %v, want still %v", got, link)
	}
	e.wantDoctor("is suitable, and completed a handshake")
	if log := string(testkit.Must(os.ReadFile(site.log))); strings.Count(log, "edge connected") != 1 {
		t.Errorf("the site logged:\n%s\nwant one connection to its edge", log)
	}
}
