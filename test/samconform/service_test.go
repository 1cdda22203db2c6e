package samconform

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"path/filepath"
	"regexp"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/simnet"
	"github.com/onelease/onelease/internal/tomlconf"
	"github.com/onelease/onelease/machine/serviceset"
	"github.com/onelease/onelease/machine/upprocess"
	"github.com/onelease/onelease/test/embedded"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/logtest"
)

// siteKeys gives a site's keys to one of the sessions that a row creates.
type siteKeys struct {
	private       string
	turn, created int // the index of that session, and the number of sessions so far
}

// addTo returns the options for the row's next session. k may be nil.
func (k *siteKeys) addTo(options string) string {
	if k == nil || withDefaultDestination(options) == "" {
		return options
	}
	k.created++
	if k.created-1 != k.turn {
		return options
	}
	return "DESTINATION=" + k.private + " " + options
}

// needsGoAPI matches the rows that need a field of sambridge.Config that no operator can set: a short
// timeout, or the test's own root certificate.
var needsGoAPI = regexp.MustCompile(`times out with|SSL=true`)

// TestService runs the suite against the service sam on a machine of a cluster. A row runs once for each
// session that it creates, which then has the site's keys while the others run on the machine's routers.
// It does not run in parallel: with the race detector, two such suites overload two cores.
func TestService(t *testing.T) {
	switches.SkipUnlessLong(t)
	rows := make(chan row)
	var workers sync.WaitGroup
	var total, onSite atomic.Int32
	for _, target := range startServices(t, 8) {
		workers.Go(func() {
			for r := range rows {
				total.Add(1)
				onSite.Add(int32(runOnSite(t, target, r)))
			}
		})
	}

	for _, r := range selectedRows(t) {
		if !needsGoAPI.MatchString(r.description) {
			rows <- r
		}
	}
	close(rows)
	workers.Wait()
	t.Logf("%d rows, with %d runs in which a session had the site's keys", total.Load(), onSite.Load())
}

// runOnSite runs a row with the site's keys in each position, and returns the number of positions.
func runOnSite(t *testing.T, target *target, r row) int {
	for turn := 0; ; turn++ {
		target.site.turn, target.site.created = turn, 0
		if result := runRow(t.Context(), target, r); !result.ok() {
			t.Errorf("%s: %s, with the site's keys in session %d, at %s: %s%s",
				r.section, r.description, turn+1, time.Now().Format(time.TimeOnly), result.failure, result.skipped)
		}
		if target.site.created > turn {
			runRow(t.Context(), target, row{run: awaitFreeSite})
		}
		if target.site.created <= turn+1 {
			return target.site.created
		}
	}
}

// awaitFreeSite waits until the bridge has noticed the end of the last row's session.
func awaitFreeSite(c *check) {
	d := c.hello(newest)
	c.until("the site to be free", func() bool {
		return d.request("%s", c.createLine("STREAM", newID(), "DESTINATION="+c.site.private)).has("RESULT=OK")
	})
	d.requestLocal("QUIT")
}

// startServices starts a machine with that many sites, and one more for TLS.
func startServices(t *testing.T, sites int) (targets []*target) {
	network := embedded.Start(embedded.Config{Profile: simnet.JavaI2P, Names: []string{host}})
	t.Cleanup(network.Close)
	loopback := fmt.Sprintf("127.78.%d.%d", rand.N(256), 1+rand.N(254)) // no other test takes its ports
	config := upprocess.Default()
	config.Dir = t.TempDir()
	config.Cluster = loopback + ":17000"
	config.Embedded = network.Routers()
	config.DrainLimit = backend.Duration(time.Second)
	log := new(logtest.Buffer)
	config.Logger = slog.New(slog.NewTextHandler(log, nil))
	t.Cleanup(func() {
		if t.Failed() {
			logtest.Keep(t, "machine.log", log.String())
		}
	})

	addSite := func(settings tomlconf.Table) (tcp, udp string, keys *i2p.Keys) {
		port := 17002 + 2*len(config.Sites)
		tcp, udp = fmt.Sprint(loopback, ":", port), fmt.Sprint(loopback, ":", port-1)
		settings["listen"] = tcp
		keys = testkit.Keys(t)
		keyFile := filepath.Join(t.TempDir(), "site.dat")
		testkit.Check(t, i2p.WriteKeyFile(keyFile, keys, i2p.KeyBinary))
		config.Sites = append(config.Sites, upprocess.SiteConfig{
			Name: fmt.Sprint("site-", port), Keys: keyFile, Services: []serviceset.Service{{Builtin: "sam", Settings: settings}},
		})
		return tcp, udp, keys
	}
	certificate := testkit.Must(selfSigned())
	tlsAddr, _, _ := addSite(tlsSettings(t, certificate))
	for range sites {
		tcp, udp, keys := addSite(tomlconf.Table{})
		targets = append(targets, &target{
			version: "3.3", host: host, certificate: certificate, tcp: tcp, udp: udp, authAddr: tcp, tls: tlsAddr, site: &siteKeys{private: keys.Base64()},
			localTimeout: 15 * time.Second, tunnelTimeout: 3 * time.Minute, deliveryTimeout: 3 * time.Minute, resendInterval: 500 * time.Millisecond,
		})
	}

	process := testkit.Must(upprocess.Start(config))
	stopped := make(chan error, 1)
	go func() { stopped <- process.Run(t.Context(), context.Background()) }()
	t.Cleanup(func() { <-stopped })
	for _, site := range config.Sites {
		hash := testkit.Must(i2p.ReadKeyFile(site.Keys)).Destination.Hash()
		testkit.Within(t, 3*time.Minute, site.Name+" is published and has a SAM port", func() bool {
			_, published := network.Lookup(hash)
			return published && isOpen(site.Services[0].Settings["listen"].(string))
		})
	}
	return targets
}

func isOpen(addr string) bool {
	conn, err := net.Dial("tcp", addr)
	return err == nil && conn.Close() == nil
}

func tlsSettings(t *testing.T, certificate tls.Certificate) tomlconf.Table {
	write := func(kind string, der []byte) string {
		return testkit.TempFile(t, "file.pem", string(pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der})), 0o600)
	}
	return tomlconf.Table{
		"tls-cert": write("CERTIFICATE", certificate.Certificate[0]),
		"tls-key":  write("PRIVATE KEY", testkit.Must(x509.MarshalPKCS8PrivateKey(certificate.PrivateKey))),
	}
}
