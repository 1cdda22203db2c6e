package stock

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/test/i2pd"
	"github.com/onelease/onelease/test/i2pd/samclient"
	"github.com/onelease/onelease/test/testkit"
)

// TestSoakLoneRouters runs the four commands of docs/cluster.md with one i2pd for each machine,
// over I2CP. Three browsers request a page every second for longer than a tunnel lives.
func TestSoakLoneRouters(t *testing.T) {
	soakOnly(t)
	const (
		duration       = 12 * time.Minute
		requestTimeout = 20 * time.Second
	)
	machines := []int{9, 10, 11}
	network := i2pd.Start(t, i2pd.Config{Version: i2pd.Newest, Routers: 12, Floodfills: floodfills, Killable: machines})
	p, web, keys := buildProgram(t), startWeb(t), testkit.Keys(t)
	keyFile := filepath.Join(t.TempDir(), "site.dat")
	testkit.Check(t, i2p.WriteKeyFile(keyFile, keys, i2p.KeyBinary))
	firstDir := filepath.Join(t.TempDir(), "site")
	up := func(number int, dir, flag string) {
		p.start("up", "--dir="+dir, "--router=a="+network.Router(machines[number]).I2CPAddr(), "--proxy=http://"+web.addr,
			"--hops=1", "--drain-limit=1s", "--preset=wan", fmt.Sprintf("--cluster=127.0.7.%d:7660", number+1), flag)
	}
	awaitStatus := func(text string) {
		testkit.Within(t, 3*time.Minute, fmt.Sprintf("the status has %q", text), func() bool {
			time.Sleep(time.Second) // each attempt starts a process
			return strings.Contains(p.run("status", "--dir="+firstDir).out, text)
		})
	}
	up(0, firstDir, "--keys="+keyFile)
	awaitStatus("up is ready")
	token := testkit.TempFile(t, "token", p.mustRun("", "cluster", "invite", "--dir="+firstDir, "--role=node", "--uses=2"), 0o600)
	up(1, filepath.Join(t.TempDir(), "site"), "--join="+token)
	up(2, filepath.Join(t.TempDir(), "site"), "--join="+token)
	awaitStatus("1 more failure")

	var requests sync.WaitGroup
	for _, index := range visitorRouters {
		streams := testkit.Must(network.Router(index).OpenStreams(t.Context(), i2pd.StreamOptions{Unpublished: true}))
		defer streams.Close()
		dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
			return streams.Dial(ctx, keys.Destination.Base64())
		}
		client := &http.Client{Transport: &http.Transport{DialContext: dial, DisableKeepAlives: true}}
		get := func() error {
			ctx, cancel := context.WithTimeout(t.Context(), requestTimeout)
			defer cancel()
			return fetch(ctx, client, "http://"+keys.Destination.Base32()+"/", []byte(webPage))
		}
		testkit.Check(t, samclient.Until(t.Context(), 3*time.Minute, get))
		requests.Go(func() {
			sent, lost := requestEachSecond(duration, get)
			t.Logf("the visitor on router %d lost %d of %d pages", index, lost, sent)
			if lost > sent/100 {
				t.Errorf("the visitor on router %d lost more than 1 %% of its pages", index)
			}
		})
	}
	requests.Wait()
	t.Logf("status:\n%s", p.mustRun("", "status", "--dir="+firstDir, "--check"))
}

// requestEachSecond calls get every second without waiting for earlier calls, and counts the errors.
func requestEachSecond(duration time.Duration, get func() error) (sent, lost int) {
	var (
		requests sync.WaitGroup
		failed   atomic.Int64
	)
	for end := time.Now().Add(duration); time.Now().Before(end); time.Sleep(time.Second) {
		sent++
		requests.Go(func() {
			if get() != nil {
				failed.Add(1)
			}
		})
	}
	requests.Wait()
	return sent, int(failed.Load())
}
