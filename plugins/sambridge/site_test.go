package sambridge

import (
	"context"
	"errors"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/backend/healthcheck"
	"github.com/onelease/onelease/cluster/privacy"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/blind"
	"github.com/onelease/onelease/internal/memconn"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

// A siteWorld is a world whose bridge has a Site, and a session "visitor" with other keys.
type siteWorld struct {
	*world
	site     *onelease.Hosted
	reserved *i2p.Keys
	auth     blind.Auth // determines the site's address
}

func inSiteWorld(t *testing.T, test func(w *siteWorld)) {
	w := &siteWorld{reserved: testkit.Keys(t)}
	inWorld(t, func(c *Config) {
		hosting := c.Hosting
		w.site = testkit.Must(hosting.Open(context.Background(), onelease.Opening{Publish: true}))
		testkit.Check(t, w.site.AwaitPublished(context.Background()))
		c.Hosting = nil
		c.Site = &Site{
			Host:     w.site.Host(),
			Address:  func() string { return privacy.Address(w.site.Keys().Destination, w.auth) },
			Reserved: func(h i2p.Hash) bool { return h == w.reserved.Destination.Hash() },
			Hosting:  func() (*onelease.Hosting, error) { return hosting, nil },
		}
	}, func(plain *world) {
		w.world = plain
		w.session("STYLE=STREAM ID=visitor")
		test(w)
	})
}

// siteWords returns the options of a session "site" with the site's keys.
func (w *siteWorld) siteWords(options string) string {
	return "STYLE=STREAM ID=site DESTINATION=" + w.site.Keys().Base64() + " " + options
}

// visit opens a stream to the site without checking the result, and lets it arrive.
func (w *siteWorld) visit() *client {
	c := w.hello()
	c.send("STREAM CONNECT ID=visitor DESTINATION=" + w.site.Address())
	_, _ = c.r.ReadString('\n') // a reset may overtake the reply
	time.Sleep(time.Second)
	return c
}

// wantHealth checks the health of port 0 once all timeouts have passed. want is empty if it is healthy.
func (w *siteWorld) wantHealth(when, want string) {
	w.t.Helper()
	time.Sleep(acceptTimeout + time.Second)
	err, listed := w.bridge.SiteStatus().Ports[0]
	matches := want == ""
	if err != nil {
		matches = want != "" && strings.Contains(err.Error(), want)
	}
	if !listed || !matches {
		w.t.Errorf("health %s = %v, want %q", when, err, want)
	}
}

func TestSiteHealthFollowsAccept(t *testing.T) {
	inSiteWorld(t, func(w *siteWorld) {
		w.accept("visitor")
		w.wantHealth("with only another session", "no SAM session")
		program := w.session(w.siteWords(""))
		w.wantHealth("before ACCEPT", "not listening")
		pending := w.accept("site")
		w.wantHealth("with an ACCEPT", "")
		pending.Close()
		w.wantHealth("after the last ACCEPT has closed", "stopped accepting")

		w.accept("site")
		w.visit()
		w.wantHealth("while busy with the only visitor", "")
		w.visit()
		w.wantHealth("while a visitor waits", "keeps further visitors waiting")
		if err := w.bridge.SiteStatus().Ports[0]; !errors.Is(err, healthcheck.ErrBusy) {
			w.t.Errorf("health while a visitor waits = %v, want it to count as busy", err)
		}
		time.Sleep(2 * time.Minute)
		w.wantHealth("after that visitor was refused", "keeps further visitors waiting")
		w.accept("site")
		w.wantHealth("with a new ACCEPT", "")

		program.Close()
		w.wantHealth("after the program has exited", "no SAM session")
		w.session(w.siteWords(""))
		w.accept("site")
		w.wantHealth("after its restart", "")
	})
}

func TestSiteHealthFollowsForward(t *testing.T) {
	inSiteWorld(t, func(w *siteWorld) {
		var up atomic.Bool
		probes := make(chan net.Conn, 10)
		w.bridge.dialServer = func(context.Context, string, string) (net.Conn, error) {
			if !up.Load() {
				return nil, errors.New("connection refused")
			}
			near, far := memconn.Pair("server")
			probes <- far
			return near, nil
		}
		w.session(w.siteWords(""))
		forward := w.hello()
		forward.roundTrip("STREAM FORWARD ID=site PORT=8080", "STREAM STATUS RESULT=OK")
		w.wantHealth("with a FORWARD", "")
		w.visit()
		w.wantHealth("while its server is down", "connection refused")

		up.Store(true)
		w.wantHealth("after its server has returned", "")
		newClient(w.t, <-probes).expect(w.destOf("site") + " FROM_PORT=0 TO_PORT=0\n")
		if len(probes) > 0 {
			w.t.Errorf("the server got %d further probes, want none", len(probes))
		}
		forward.Close()
		w.wantHealth("after the FORWARD has closed", "not listening")
	})
}

func TestSiteHealthFollowsPages(t *testing.T) {
	inSiteWorld(t, func(w *siteWorld) {
		var broken atomic.Bool
		ln := memconn.Listen("server")
		defer ln.Close()
		go http.Serve(ln, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if broken.Load() || r.URL.Path == "/broken" {
				w.WriteHeader(http.StatusInternalServerError)
			}
		}))
		w.bridge.dialServer = func(ctx context.Context, _, _ string) (net.Conn, error) { return ln.Dial(ctx) }
		w.session(w.siteWords(""))
		w.hello().roundTrip("STREAM FORWARD ID=site PORT=8080 SILENT=true", "STREAM STATUS RESULT=OK")

		w.visit().send("GET /broken HTTP/1.0\r\n\r")
		w.wantHealth("after a visitor has found a broken page", "")
		broken.Store(true)
		w.visit().send("GET /page HTTP/1.0\r\n\r")
		w.wantHealth("while all pages fail", "status 500")
		broken.Store(false)
		time.Sleep(healthcheck.RequestInterval)
		w.wantHealth("after the repair", "")
	})
}

func TestProgramMayWorkForAVisitorThatHasLeft(t *testing.T) {
	inSiteWorld(t, func(w *siteWorld) {
		w.session(w.siteWords(""))
		w.accept("site")
		w.visit()
		w.site.Host().ResetStreams()
		for _, wantBusy := range []bool{true, false} {
			time.Sleep(healthcheck.WorkTimeout - time.Second)
			if err := w.bridge.SiteStatus().Ports[0]; err == nil || errors.Is(err, healthcheck.ErrBusy) != wantBusy {
				w.t.Errorf("health without an ACCEPT = %v, want a failure that counts as busy: %v", err, wantBusy)
			}
		}
	})
}

func TestSiteHealthBySubsession(t *testing.T) {
	inSiteWorld(t, func(w *siteWorld) {
		primary := w.session("STYLE=PRIMARY ID=site DESTINATION=" + w.site.Keys().Base64())
		for _, port := range []string{"80", "81", "82"} {
			primary.roundTrip("SESSION ADD STYLE=STREAM ID="+port+" FROM_PORT="+port, "SESSION STATUS RESULT=OK*")
		}
		w.accept("80")
		w.accept("81").Close()
		time.Sleep(2 * acceptTimeout)
		if s := w.bridge.SiteStatus(); len(s.Ports) != 2 || s.Ports[80] != nil || s.Ports[81] == nil || s.OtherSessions != 1 {
			w.t.Errorf("status = %+v, want port 80 healthy, port 81 failed, and one other session", s)
		}
	})
}

func TestSiteRefusals(t *testing.T) {
	inSiteWorld(t, func(w *siteWorld) {
		refused := func(words, want string) {
			if got := w.hello().roundTrip("SESSION CREATE "+words, "SESSION STATUS *"); strings.Contains(got, "RESULT=OK") || !strings.Contains(got, want) {
				w.t.Errorf("reply = %.200q, want a refusal with %q", got, want)
			}
		}
		withKeys := func(keys string) string { return "STYLE=STREAM ID=x DESTINATION=" + keys }
		dest := w.site.Keys().Destination
		otherSecret := testkit.Must(i2p.Base64.DecodeString(w.reserved.Base64()))[dest.Size():]
		refused(withKeys(dest.Base64()), "INVALID_KEY")
		refused(withKeys(i2p.Base64.EncodeToString(append(dest.Bytes(), otherSecret...))), "INVALID_KEY")
		refused(withKeys(w.reserved.Base64()), "another site")

		for _, option := range []string{"i2cp.dontPublishLeaseSet=true", "i2cp.encryptLeaseSet=true", "i2cp.leaseSetSecret=x", "i2cp.leaseSetType=5"} {
			name, _, _ := strings.Cut(option, "=")
			refused(w.siteWords(option), name)
			w.wantHealth("after a refusal", name)
		}
		withClients := "i2cp.leaseSetType=5 i2cp.leaseSetAuthType=2 i2cp.leaseSetClient.psk.0=a:" + blind.NewKey().Base64()
		w.auth = blind.AddressOnly
		refused(w.siteWords(withClients), "i2cp.leaseSetAuthType")

		w.auth = blind.PSK
		w.session(w.siteWords(withClients))
		refused(withKeys(w.site.Keys().Base64()), "DUPLICATED_DEST")
		testkit.Must(w.site.Host().Listen(0))
		w.hello().roundTrip("STREAM ACCEPT ID=site", "STREAM STATUS RESULT=I2P_ERROR*")
		w.wantHealth("while another service has the port", "ports of their own")
	})
}

func TestSiteWithOfflineKeys(t *testing.T) {
	inSiteWorld(t, func(w *siteWorld) {
		master, transient := w.site.Keys(), testkit.Keys(w.t)
		keys := *master
		keys.Signing = transient.Signing
		keys.Offline = testkit.Must(i2p.SignOffline(master, transient.Destination.SigningKey(), time.Now().Add(time.Minute)))
		words := "STYLE=STREAM ID=site DESTINATION=" + keys.Base64()
		w.session(words)
		w.accept("site")
		time.Sleep(time.Minute)
		w.wantHealth("after the expiry", "no SAM session")
		w.hello().roundTrip("SESSION CREATE "+words, "SESSION STATUS RESULT=I2P_ERROR*")
	})
}

func TestSiteNamesUnusedOptions(t *testing.T) {
	inSiteWorld(t, func(w *siteWorld) {
		key := blind.NewKey().Base64()
		w.session(w.siteWords("inbound.length=0 i2p.streaming.answerPings=false i2p.streaming.maxConnsPerDay=9 i2cp.leaseSetPrivKey=" + key + " " + key))
		want := []string{"(malformed)", "i2cp.leaseSetPrivKey", "i2p.streaming.answerPings", "inbound.length"}
		if got := slices.Sorted(slices.Values(w.bridge.SiteStatus().UnusedOptions)); !slices.Equal(got, want) {
			w.t.Errorf("unused options = %q, want %q", got, want)
		}
		if log := w.log.String(); !strings.Contains(log, "inbound.length") || strings.Contains(log, key[:20]) {
			w.t.Errorf("log = %s, want the names of the options, and no key", log)
		}
	})
}

func TestSiteAppliesSessionLimits(t *testing.T) {
	switches.SkipUnlessSlow(t)
	for options, want := range map[string]uint64{
		"i2cp.enableAccessList=true i2cp.accessList=VISITOR":                 3,
		"i2cp.enableAccessList=true i2cp.accessList=" + i2p.Hash{1}.Base32(): 0,
		"i2cp.enableBlackList=true i2cp.accessList=VISITOR":                  0,
		"i2p.streaming.maxConnsPerHour=2":                                    2,
		"i2p.streaming.maxConnsPerHour=0":                                    3,
		"i2p.streaming.maxTotalConnsPerDay=1":                                1,
		"i2p.streaming.maxConcurrentStreams=2":                               2,
	} {
		inSiteWorld(t, func(w *siteWorld) {
			w.session(w.siteWords(strings.ReplaceAll(options, "VISITOR", w.bridge.sessions.find("", "visitor").Hosted.Address())))
			for range 3 {
				w.accept("site")
				w.visit()
			}
			if got := w.bridge.Status().Accepted; got != want {
				w.t.Errorf("with %s the program got %d of 3 streams, want %d", options, got, want)
			}
		})
	}
}

// TestAcceptOfLooseReaders checks that only a client that looks like sam3 or go-sam-go gets each line alone.
func TestAcceptOfLooseReaders(t *testing.T) {
	for hello, isLoose := range map[string]bool{"MIN=3.0 MAX=3.1": true, "MIN=3.1 MAX=3.3": true, "MIN=3.1 MAX=3.1": false, "MIN=3.0 MAX=3.3": false} {
		inSiteWorld(t, func(w *siteWorld) {
			w.session(w.siteWords(""))
			w.accept("site").Close()
			w.visit().send("request")
			time.Sleep(5 * time.Second)

			c := w.connect()
			c.roundTrip("HELLO VERSION "+hello, "HELLO REPLY RESULT=OK*")
			c.send("STREAM ACCEPT ID=site SILENT=false")
			c.expect("STREAM STATUS RESULT=OK\n")
			expectAfter := func(text string, gap time.Duration) {
				start := time.Now()
				line, _ := c.r.ReadString('\n')
				if !isLoose {
					gap = 0
				}
				if !strings.HasPrefix(line, text) || time.Since(start) != gap {
					w.t.Errorf("with %s, got %.20q after %v, want %.20q after %v", hello, line, time.Since(start), text, gap)
				}
			}
			expectAfter(w.destOf("visitor"), peerLineDelay)
			expectAfter("request", firstBytesDelay)
		})
	}
}
