package oneleaserouters

import (
	"context"
	"crypto/aes"
	"crypto/cipher"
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
	"github.com/onelease/onelease/i2p/noise"
	"github.com/onelease/onelease/test/i2pd"
)

// cpuShare is the percentage of one CPU that a site's processes may use together. Without a limit,
// the hops and the visitor's router, which are all stock routers, would saturate a machine with few
// CPUs, and so set the pace for both sites. With the limit, each site in effect runs on its own
// small machine.
const cpuShare = 15

// BenchmarkDownload makes a visitor behind i2pd download alternately from a site on three Onelease
// routers and from a site behind a stock i2pd server tunnel. Both sites have two-hop tunnels and
// forward to the same web server, and no router of theirs carries transit traffic.
func BenchmarkDownload(b *testing.B) {
	web := httptest.NewServer(handler)
	b.Cleanup(web.Close)
	stockKeys, stockConf := serverTunnel(b, web.Listener.Addr())
	w := newWorld(b, i2pd.Config{Version: i2pd.Newest, Routers: 9, Floodfills: 5, Killable: []int{7}, Args: map[int][]string{7: {"--tunconf=" + stockConf}}})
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
		name      string
		to        i2p.Destination
		processes []*i2pd.Process
	}{
		{"i2pd", stockKeys.Destination, []*i2pd.Process{w.net.Router(7).Process}},
		{"onelease", ownKeys.Destination, []*i2pd.Process{up.Process, w.routers[0].Process, w.routers[1].Process, w.routers[2].Process}},
	}
	for _, site := range sites {
		limitCPU(b, site.name, site.processes)
	}
	for _, streams := range []int{1, 16} {
		b.Run(fmt.Sprint("streams=", streams), func(b *testing.B) {
			rates := make([][]float64, len(sites)) // MB/s
			costs := make([][]float64, len(sites)) // CPU time per MB, in ms
			size := transfer / streams
			for b.Loop() {
				for i, site := range sites {
					v := visitor{"", &http.Client{Transport: &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
						return client.Dial(ctx, site.to.Base64())
					}}}, site.to.Base32()}
					if _, err := v.awaitPage(b.Context()); err != nil {
						b.Fatal(err)
					}
					ctx, cancel := context.WithTimeout(b.Context(), 20*time.Second)
					began, busy := time.Now(), processorTime(site.processes)
					var received byteCounter
					var all errgroup.Group
					for range streams {
						all.Go(func() error {
							_, err := v.request(ctx, http.MethodGet, "?size="+strconv.Itoa(size), nil, &received)
							return err
						})
					}
					err := all.Wait()
					cancel()
					megabytes, took := received.since(began)
					if err != nil { // i2pd's SAM bridge drops data that its client has not read when the server closes
						b.Logf("%s, %d concurrent: received %.2f of %.2f MB, the last byte after %v: %v", site.name, streams, megabytes, float64(size*streams)/1e6, took, err)
					}
					rates[i] = append(rates[i], megabytes/took.Seconds())
					costs[i] = append(costs[i], float64((processorTime(site.processes)-busy).Milliseconds())/megabytes)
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

// cryptographicFloor returns the time that the ciphers and hashes alone need to send one MB through
// two hops.
func cryptographicFloor() time.Duration {
	const packet, garlic, tunnelMessage = 1812, 1930, 1008
	var key [32]byte
	block, _ := aes.NewCipher(key[:]) // cannot fail for a 32-byte key
	layer, buffer, best := cipher.NewCBCDecrypter(block, key[:aes.BlockSize]), make([]byte, 2*garlic), time.Hour
	for range 50 {
		began := time.Now()
		for range 1_000_000 / packet {
			key, _ = noise.HKDF(key[:], key[:], "SessionTagKeyGen")
			key, _ = noise.HKDF(key[:], nil, "SymmetricRatchet")
			noise.Seal(buffer[:0], &key, 0, buffer[:garlic], nil)
			sha256.Sum256(buffer[:garlic]) // I2NP's checksum
			for range 2 {
				sha256.Sum256(buffer[:tunnelMessage])
				layer.CryptBlocks(buffer[:tunnelMessage], buffer[:tunnelMessage])
				layer.CryptBlocks(buffer[:tunnelMessage], buffer[:tunnelMessage])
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
	relative, err := filepath.Rel(os.TempDir(), file) // i2pd's data directory is two levels below os.TempDir
	if err != nil {
		b.Fatal(err)
	}
	host, port, _ := strings.Cut(to.String(), ":")
	conf := filepath.Join(dir, "tunnels.conf")
	text := fmt.Sprintf("[site]\ntype = server\nhost = %s\nport = %s\nkeys = ../../%s\ni2cp.leaseSetEncType = 4\n"+
		"inbound.length = 2\noutbound.length = 2\ninbound.quantity = 3\noutbound.quantity = 3\n", host, port, relative)
	if err := os.WriteFile(conf, []byte(text), 0o600); err != nil {
		b.Fatal(err)
	}
	return keys, conf
}

// limitCPU uses a cgroup to restrict the processes to cpuShare.
func limitCPU(b *testing.B, name string, processes []*i2pd.Process) {
	b.Helper()
	const period = 50_000 // µs
	root, settings := "/sys/fs/cgroup", map[string]string{"cpu.max": fmt.Sprint(period*cpuShare/100, " ", period)}
	if _, err := os.Stat(root + "/cgroup.controllers"); err != nil {
		root += "/cpu" // version 1
		settings = map[string]string{"cpu.cfs_period_us": fmt.Sprint(period), "cpu.cfs_quota_us": fmt.Sprint(period * cpuShare / 100)}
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

// A byteCounter counts the bytes of all downloads.
type byteCounter struct {
	mu    sync.Mutex
	bytes int
	last  time.Time // time of the last write
}

func (c *byteCounter) Write(b []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.bytes += len(b)
	c.last = time.Now()
	return len(b), nil
}

// since returns how much data was received, and the time from began to the last write.
func (c *byteCounter) since(began time.Time) (megabytes float64, took time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return float64(c.bytes) / 1e6, c.last.Sub(began)
}

// processorTime returns the total CPU time of the processes.
func processorTime(processes []*i2pd.Process) (total time.Duration) {
	for _, p := range processes {
		total += i2pd.ProcessorTime(p.Pid())
	}
	return total
}
