package ownrouters

import (
	"context"
	"crypto/sha256"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/protocol/aescbc"
	"github.com/onelease/onelease/internal/protocol/noise"
	"github.com/onelease/onelease/test/i2pd"
)

// share is how much of one processor a site's processes may take together, in percent. The hops and
// the visitor's router, all stock, would otherwise take all that a machine with few processors has,
// and so set the pace of both sites. As it is, each site has a small machine of its own.
const share = 15

// BenchmarkDownload has a visitor behind i2pd fetch from a site above three routers of Onelease
// and from one that a server tunnel of a stock i2pd serves, in turns. Both have tunnels of two
// hops and pass on to the same web server.
func BenchmarkDownload(b *testing.B) {
	web := httptest.NewServer(handler)
	b.Cleanup(web.Close)
	stockKeys, stockConf := serverTunnel(b, web.Listener.Addr())
	w := newWorld(b, i2pd.Config{Version: i2pd.Newest, Routers: 9, Floodfills: 5, Args: map[int][]string{7: {"--tunconf=" + stockConf}}})
	up := &site{world: w, Process: i2pd.NewProcess("onelease up", filepath.Join(b.TempDir(), "log")), dir: filepath.Join(b.TempDir(), "site")}
	up.args = []string{"up", "--dir", up.dir, "--proxy", "tcp://" + web.Listener.Addr().String(), "--hops", "2"}
	for i, r := range w.routers {
		up.args = append(up.args, "--router", names[i]+"="+filepath.Join(r.dir, "router.access"))
	}
	b.Cleanup(up.Kill)
	up.launch()
	ownKeys, err := i2p.ReadKeyFile(filepath.Join(up.dir, onelease.KeysFile))
	if err != nil {
		b.Fatal(err)
	}
	client, err := w.net.Router(8).OpenStreams(b.Context(), i2pd.StreamOptions{Unpublished: true})
	if err != nil {
		b.Fatal(err)
	}
	defer client.Close()
	sites := []struct {
		name   string
		to     i2p.Destination
		serves []*i2pd.Process
	}{
		{"i2pd", stockKeys.Destination, []*i2pd.Process{w.net.Router(7).Process}},
		{"onelease", ownKeys.Destination, []*i2pd.Process{up.Process, w.routers[0].Process, w.routers[1].Process, w.routers[2].Process}},
	}
	for _, site := range sites {
		limit(b, site.name, site.serves)
	}
	for _, at := range []int{1, 16} {
		b.Run(fmt.Sprint(at, " at once"), func(b *testing.B) {
			rates := make([][]float64, len(sites)) // MB/s
			costs := make([][]float64, len(sites)) // processor time for a MB, in ms
			size := transfer / at
			for b.Loop() {
				for i, site := range sites {
					v := visitor{"", &http.Client{Transport: &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
						return client.Dial(ctx, site.to.Base64())
					}}}, site.to.Base32()}
					if _, err := v.page(b.Context()); err != nil {
						b.Fatal(err)
					}
					ctx, cancel := context.WithTimeout(b.Context(), 20*time.Second)
					began, busy := time.Now(), processorTime(site.serves)
					var came counter
					var all errgroup.Group
					for range at {
						all.Go(func() error {
							_, err := v.do(ctx, http.MethodGet, "?size="+strconv.Itoa(size), nil, &came)
							return err
						})
					}
					err := all.Wait()
					cancel()
					megabytes, took := came.until(began)
					if err != nil { // i2pd's SAM bridge drops what its client has not read when the server closes
						b.Logf("%s, %d at once: %.2f of %.2f MB came, the last after %v: %v", site.name, at, megabytes, float64(size*at)/1e6, took, err)
					}
					rates[i] = append(rates[i], megabytes/took.Seconds())
					costs[i] = append(costs[i], float64((processorTime(site.serves)-busy).Milliseconds())/megabytes)
				}
			}
			for i, site := range sites {
				slices.Sort(rates[i])
				slices.Sort(costs[i])
				b.ReportMetric(rates[i][len(rates[i])/2], site.name+"-MB/s")
				b.ReportMetric(costs[i][len(costs[i])/2], site.name+"-ms/MB")
			}
			b.ReportMetric(rates[1][len(rates[1])/2]/rates[0][len(rates[0])/2], "onelease/i2pd")
			cost := costs[1][len(costs[1])/2]
			b.ReportMetric(cost/costs[0][len(costs[0])/2], "CPU/i2pd")
			b.ReportMetric(cost/(1000*cryptographicFloor().Seconds()), "CPU/floor")
		})
	}
}

// cryptographicFloor returns how long the ciphers and hashes take that send one MB through two hops.
func cryptographicFloor() time.Duration {
	const packet, garlic, tunnelMessage = 1812, 1930, 1008
	var key [32]byte
	layer, buffer, best := aescbc.NewDecrypter(&key), make([]byte, 2*garlic), time.Hour
	for range 50 {
		began := time.Now()
		for range 1_000_000 / packet {
			key, _ = noise.HKDF(key[:], key[:], "SessionTagKeyGen")
			key, _ = noise.HKDF(key[:], nil, "SymmetricRatchet")
			noise.Seal(buffer[:0], &key, 0, buffer[:garlic], nil)
			sha256.Sum256(buffer[:garlic]) // I2NP's checksum
			for range 2 {
				sha256.Sum256(buffer[:tunnelMessage])
				layer.Decrypt((*[16]byte)(key[:]), buffer[:tunnelMessage])
				layer.Decrypt((*[16]byte)(key[:]), buffer[:tunnelMessage])
				noise.Seal(buffer[:0], &key, 0, buffer[:tunnelMessage], nil) // the transport
			}
		}
		best = min(best, time.Since(began))
	}
	return best
}

// serverTunnel returns new keys, and the path of a tunnels.conf with which i2pd serves them.
func serverTunnel(b *testing.B, to net.Addr) (*i2p.Keys, string) {
	b.Helper()
	keys, err := i2p.GenerateKeys()
	if err != nil {
		b.Fatal(err)
	}
	dir := b.TempDir()
	file := filepath.Join(dir, "site.dat")
	if err := i2p.WriteKeyFile(file, keys, i2p.KeyBinary); err != nil {
		b.Fatal(err)
	}
	below, err := filepath.Rel(os.TempDir(), file) // i2pd's own directory is two below that
	if err != nil {
		b.Fatal(err)
	}
	host, port, _ := strings.Cut(to.String(), ":")
	conf := filepath.Join(dir, "tunnels.conf")
	text := fmt.Sprintf("[site]\ntype = server\nhost = %s\nport = %s\nkeys = ../../%s\ni2cp.leaseSetEncType = 4\n"+
		"inbound.length = 2\noutbound.length = 2\ninbound.quantity = 3\noutbound.quantity = 3\n", host, port, below)
	if err := os.WriteFile(conf, []byte(text), 0o600); err != nil {
		b.Fatal(err)
	}
	return keys, conf
}

// limit gives the processes their share, by a control group.
func limit(b *testing.B, name string, processes []*i2pd.Process) {
	b.Helper()
	const period = 50_000 // µs
	root, settings := "/sys/fs/cgroup", map[string]string{"cpu.max": fmt.Sprint(period*share/100, " ", period)}
	if _, err := os.Stat(root + "/cgroup.controllers"); err != nil {
		root += "/cpu" // version 1
		settings = map[string]string{"cpu.cfs_period_us": fmt.Sprint(period), "cpu.cfs_quota_us": fmt.Sprint(period * share / 100)}
	}
	group, err := os.MkdirTemp(root, "onelease-"+name+"-")
	if err != nil {
		b.Skipf("no control groups here: %v", err)
	}
	b.Cleanup(func() {
		for _, p := range processes {
			p.Kill()
		}
		if err := os.Remove(group); err != nil {
			b.Error(err)
		}
	})
	for file, value := range settings {
		if err := os.WriteFile(filepath.Join(group, file), []byte(value), 0); err != nil {
			b.Fatal(err)
		}
	}
	for _, p := range processes {
		if err := os.WriteFile(filepath.Join(group, "cgroup.procs"), []byte(strconv.Itoa(p.Pid())), 0); err != nil {
			b.Fatal(err)
		}
	}
}

// A counter counts the bytes of all downloads.
type counter struct {
	mu    sync.Mutex
	bytes int
	last  time.Time // when they came
}

func (c *counter) Write(b []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.bytes += len(b)
	c.last = time.Now()
	return len(b), nil
}

// until returns how much came, and how long that took.
func (c *counter) until(began time.Time) (megabytes float64, took time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return float64(c.bytes) / 1e6, c.last.Sub(began)
}

// processorTime is that of a site's processes.
func processorTime(serves []*i2pd.Process) (total time.Duration) {
	for _, p := range serves {
		total += i2pd.ProcessorTime(p.Pid())
	}
	return total
}
