package stock

import (
	"crypto/tls"
	"encoding/binary"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/test/i2pd"
	"github.com/onelease/onelease/test/testkit"
)

// checkHealthy checks that doctor passes a healthy setup before it runs.
func (o *operatorFixture) checkHealthy() {
	o.doctor(append(o.routerFlags(o.actualQuirk()), "--keys="+o.path("site.dat"), "--stopped")...).
		wantHealthy("keys", "files", "disk", "roles", "router", "clock", "session", "tunnels", "publish-option", "duplicate", "ports")
}

// checkPorts passes doctor ports that are not I2CP ports, and one on which nothing listens.
func (o *operatorFixture) checkPorts() {
	r := o.net.Router(portsRouter)
	// i2pd opens this port before it generates an RSA key for it, which takes long on a busy machine.
	testkit.Within(o.t, 3*time.Minute, "I2PControl completes a TLS handshake", func() bool {
		conn, err := tls.DialWithDialer(&net.Dialer{Timeout: 5 * time.Second}, "tcp", controlPort, &tls.Config{InsecureSkipVerify: true})
		if err == nil {
			conn.Close()
		}
		return err == nil
	})
	d := o.doctor("--quick", "--router=sam="+r.SAMAddr(), "--router=console="+r.HTTPAddr(), "--router=proxy="+httpProxyPort,
		"--router=socks="+socksPort, "--router=control="+controlPort, "--router=nobody=127.0.0.1:24001",
		o.routerFlag("open", portsRouter, "member"))
	d.wantFault("router-sam", "sam", "Give the router's I2CP port, not its SAM port")
	d.wantFault("router-http", "console", "Give the router's I2CP port")
	d.wantFault("router-http", "proxy", "Give the router's I2CP port")
	d.wantFault("router-stranger", "socks", "Give the router's I2CP port")
	d.wantFault("router-stranger", "control", "Give the router's I2CP port")
	d.wantFault("router-refused", "nobody", "Start the router, enable I2CP")
	d.wantFault("i2cp-open", "open", "Bind it to 127.0.0.1")
	d.wantFault("no-publisher", "", "Give one the role publisher")
}

// checkHungRouter checks the diagnosis for a hung router that is listed twice, and for a
// world-readable key file.
func (o *operatorFixture) checkHungRouter() {
	r := o.net.Router(visitorRouters[0])
	if err := r.Stop(); err != nil {
		o.t.Error(err)
	}
	defer r.Continue()
	open := o.keyFile(o.dir, "open.dat")
	if err := os.Chmod(open, 0o644); err != nil {
		o.t.Error(err)
	}
	d := o.doctor("--quick", "--keys="+open, o.routerFlag("hangs", visitorRouters[0], "member"), o.routerFlag("hangs-too", visitorRouters[0], "publisher"))
	d.wantFault("router-silent", "hangs", "The router hangs")
	d.wantFault("router-twice", "hangs-too", "Name each router once")
	d.wantFault("file-open", open, "chmod 600 FILE")
}

func (o *operatorFixture) keyFile(dir, name string) string {
	path := filepath.Join(dir, name)
	if err := i2p.WriteKeyFile(path, o.site, i2p.KeyBinary); err != nil {
		o.t.Error(err)
	}
	return path
}

// checkDuplicate checks that doctor finds another router's tunnel with the same key, both in the
// netDB and on that router's web console. It then kills the router, and checks that diagnosis too.
func (o *operatorFixture) checkDuplicate() {
	r, key := o.net.Router(tunnelRouter), "--keys="+o.path("taken.dat")
	o.until(time.Minute, "the tunnel's LeaseSet to reach the netDB", func() bool {
		return len(o.net.LookupLeaseSet(o.t.Context(), o.taken.Destination.Hash())) > 0
	})
	d := o.doctor("--stopped", key, o.routerFlag("b", operatorOther, "member,"+o.actualQuirk()), "--console="+r.HTTPAddr())
	d.wantFault("duplicate", "b", "find the other machine")
	d.wantFault("duplicate-here", r.HTTPAddr(), "tunnels.conf")
	r.Kill()
	o.doctor("--quick", o.routerFlag("killed", tunnelRouter, "member")).wantFault("router-refused", "killed", "Start the router")
}

// checkOption passes the wrong setting for i2cp.dontPublishLeaseSet, and checks that doctor relies
// on the router's version instead.
func (o *operatorFixture) checkOption() {
	d := o.doctor(o.routerFlag("c", operatorPublish, "publisher,"+o.oppositeQuirk()))
	if d.has("option-inverted", "c") || !d.passed("publish-option") {
		o.t.Errorf("doctor with a wrong setting: want publish-option to pass without option-inverted; output: %s", d.out)
	}
}

// checkDisk checks the diagnosis for a key on a full disk, and for a key that an unprivileged
// process cannot read.
func (o *operatorFixture) checkDisk() {
	small := o.path("small")
	if err := os.Mkdir(small, 0o700); err != nil {
		o.t.Error(err)
	}
	if err := syscall.Mount("tmpfs", small, "tmpfs", 0, "size=1m"); err != nil {
		o.t.Errorf("mount a small tmpfs: %v", err)
		return
	}
	defer syscall.Unmount(small, 0)
	key := o.keyFile(small, "site.dat")
	if err := os.Chmod(key, 0); err != nil {
		o.t.Error(err)
	}
	o.doctor("--keys="+key).wantFault("disk-full", small, "Free some space")
	unprivileged := exec.Command("setpriv", "--bounding-set=-all", o.program.path, "doctor", "--json", "--keys="+key)
	o.diagnose(unprivileged).wantFault("keys-unreadable", key, "chown USER FILE")
}

// checkClock checks the diagnosis for a router whose time server sets its clock two minutes ahead.
// Other routers refuse to connect to such a router.
func (o *operatorFixture) checkClock() {
	const addr = "127.0.0.1:24002"
	dir := o.t.TempDir()
	conf := fmt.Sprintf(`netid = 99
host = 127.0.0.1
port = 24003
nat = false
ipv6 = false
log = file
logfile = %[1]s/log
[http]
enabled = false
[httpproxy]
enabled = false
[socksproxy]
enabled = false
[sam]
enabled = false
[i2cp]
enabled = true
port = 24002
[reseed]
threshold = 0
urls =
yggurls =
[nettime]
enabled = true
ntpservers = 127.0.0.1
`, dir)
	if err := os.WriteFile(filepath.Join(dir, "i2pd.conf"), []byte(conf), 0o600); err != nil {
		o.t.Error(err)
	}
	defer o.serveTime(2 * time.Minute)()
	router := i2pd.NewProcess("the late router", filepath.Join(dir, "i2pd.out"))
	if err := router.Launch(exec.Command(i2pd.Binary(o.t), "--datadir="+dir, "--conf="+filepath.Join(dir, "i2pd.conf"))); err != nil {
		o.t.Error(err)
		return
	}
	defer router.ReportCrashes(o.t)
	defer router.Kill()
	o.until(30*time.Second, "doctor to report the router's wrong clock", func() bool {
		return o.doctor("--quick", "--router=late="+addr).has("clock-router", "late")
	})
}

// serveTime answers SNTP requests (RFC 4330) with a time that is ahead by the given offset, until
// stop is called.
func (o *operatorFixture) serveTime(offset time.Duration) (stop func()) {
	conn, err := net.ListenPacket("udp", "127.0.0.1:123")
	if err != nil {
		o.t.Error(err)
		return func() {}
	}
	go func() {
		request := make([]byte, 48)
		for {
			_, from, err := conn.ReadFrom(request)
			if err != nil {
				return
			}
			const since1900 = 2208988800
			answer := make([]byte, 48)
			binary.BigEndian.PutUint32(answer[32:], uint32(time.Now().Add(offset).Unix()+since1900))
			copy(answer[40:], answer[32:40])
			_, _ = conn.WriteTo(answer, from)
		}
	}()
	return func() { conn.Close() }
}
