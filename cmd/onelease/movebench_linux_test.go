package main

import (
	"fmt"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/test/programs"
	"github.com/onelease/onelease/test/testkit"
)

// maxMovePause is how long visitors may wait for a move of a database.
const maxMovePause = 10 * time.Second

// TestSoakMove measures moves over a link of 10 MB/s, while a visitor writes. It shapes the loopback device, so it needs
// a network namespace of its own.
func TestSoakMove(t *testing.T) {
	interfaces := testkit.Must(net.Interfaces())
	if os.Getenv("ONELEASE_SOAK") == "" || len(interfaces) > 1 || os.Geteuid() != 0 {
		t.Skip("run make bench-move as root")
	}
	shell(t, "ip link set lo up; tc qdisc replace dev lo root handle 1: htb")
	for _, c := range []struct {
		name string
		fill func(t *testing.T, data string)
	}{{"database", fillDatabase}, {"files", fillWithFiles}} {
		t.Run(c.name, func(t *testing.T) { benchMove(t, c.fill, c.name == "database") })
	}
}

func shell(t *testing.T, script string, args ...string) string {
	t.Helper()
	out, err := exec.Command("sh", append([]string{"-ec", script, "sh"}, args...)...).CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", script, err, out)
	}
	return string(out)
}

func fillDatabase(t *testing.T, data string) {
	const insert = "with recursive n(i) as (select 1 union all select i + 1 from n where i < 245000) insert into ballast select randomblob(4000) from n"
	shell(t, `sqlite3 -cmd '.timeout 60000' "$1/notes.db" "$2"`, data, insert)
}

func fillWithFiles(t *testing.T, data string) {
	content := make([]byte, 1000)
	for i := range 100_000 {
		rand.NewChaCha8([32]byte{byte(i), byte(i >> 8), byte(i >> 16)}).Read(content)
		testkit.WriteFile(t, fmt.Sprintf("%s/%d/%d", data, i/100, i), content, 0o600)
	}
}

// limitLink gives all that is sent to an address 10 MB/s, and returns a function that counts those bytes.
func limitLink(t *testing.T, address string) (sent func() int64) {
	_, port, _ := net.SplitHostPort(address)
	class := fmt.Sprintf("1:%x", testkit.Must(strconv.Atoi(port)))
	shell(t, `tc class add dev lo parent 1: classid "$1" htb rate 80mbit burst 128k quantum 64000
		tc qdisc add dev lo parent "$1" bfifo limit 500k
		tc filter add dev lo parent 1: protocol ip u32 match ip dport "$2" 0xffff flowid "$1"`, class, port)
	return func() int64 {
		_, counters, _ := strings.Cut(shell(t, `tc -s class show dev lo classid "$1"`, class), "Sent ")
		return testkit.Must(strconv.ParseInt(strings.Fields(counters)[0], 10, 64))
	}
}

// startRsync starts a daemon that receives into a new directory, and returns its URL.
func startRsync(t *testing.T) (url string, sent func() int64) {
	address := testkit.ReserveAddr(t)
	host, port, _ := net.SplitHostPort(address)
	const config = "[data]\npath = %s\nread only = false\nuid = 0\ngid = 0\n"
	file := testkit.TempFile(t, "rsyncd.conf", fmt.Sprintf(config, t.TempDir()), 0o600)
	startCommand(t, exec.Command("rsync", "--daemon", "--no-detach", "--config", file, "--address", host, "--port", port))
	url = "rsync://" + address + "/data/"
	testkit.Until(t, "rsync listens", func() bool { return exec.Command("rsync", url).Run() == nil })
	return url, limitLink(t, address)
}

// pauseDuring returns the longest time between two pages of a visitor that keeps asking, and how long step took.
func (c *dataCluster) pauseDuring(step func()) (pause, took time.Duration) {
	visitor := testkit.Must(c.hosting.Open(c.Context(), onelease.Opening{}))
	defer visitor.Close()
	client := http.Client{Timeout: 15 * time.Second, Transport: &http.Transport{DialContext: visitor.Host().DialContext, DisableKeepAlives: true}}
	getsPage := func() bool {
		response, err := client.Get("http://" + destinationIn(c.machines["east"].dir).Base32())
		return err == nil && response.Body.Close() == nil && response.StatusCode == http.StatusOK
	}
	testkit.Until(c.T, "the visitor gets a page", getsPage)

	finished, longest := make(chan struct{}, 1), make(chan time.Duration, 1)
	go func() {
		var pause time.Duration
		for last := time.Now(); c.Context().Err() == nil; time.Sleep(50 * time.Millisecond) {
			hasFinished := len(finished) > 0
			if !getsPage() {
				continue
			}
			pause = max(pause, time.Since(last))
			last = time.Now()
			if hasFinished {
				break
			}
		}
		longest <- pause
	}()

	began := time.Now()
	step()
	took = time.Since(began)
	finished <- struct{}{}
	return <-longest, took
}

func benchMove(t *testing.T, fill func(*testing.T, string), hasTarget bool) {
	c := newDataCluster(t, "east", "west", "north")
	do(t, c.deploying("east", programs.Build(t, "test/notesplugin"), "")...)
	from := c.holder("east")
	to := c.others(from)[0]
	fill(t, c.dataOf(from))
	size := testkit.Must(strconv.ParseInt(strings.Fields(shell(t, `sync; du -sb "$1"`, c.dataOf(from)))[0], 10, 64))
	c.beginWriting()

	measure := func(name string, sent func() int64, step func()) (pause time.Duration, share float64) {
		before := sent()
		pause, took := c.pauseDuring(step)
		share = float64(sent()-before) / float64(size)
		load, _, _ := strings.Cut(string(testkit.Must(os.ReadFile("/proc/loadavg"))), " ")
		t.Logf("%s: pause %.1f s, in all %.0f s, sent %.1f %% of %d MB; load average %s", name, pause.Seconds(), took.Seconds(), 100*share, size/1e6, load)
		c.awaitWrites()
		return pause, share
	}
	move := func(name string) func() {
		return func() { testkit.Check(t, program(t, c.choosing(name, "north")...).Run()) }
	}
	there, _ := measure("move", limitLink(t, c.machines[to].address), move(to))
	back, share := measure("way back", limitLink(t, c.machines[from].address), move(from))
	if hasTarget && (max(there, back) > maxMovePause || share >= 0.05) {
		t.Errorf("pauses = %v and %v, and the way back sent %.1f %%; want at most %v, and under 5 %%", there, back, 100*share, maxMovePause)
	}
	wantInOutput(t, shell(t, `sqlite3 -cmd '.timeout 60000' "$1" 'pragma quick_check'`, filepath.Join(c.dataOf(from), "notes.db")), "ok")

	url, sent := startRsync(t)
	for _, name := range []string{"stop, rsync, start", "the same, onto the older copy"} {
		measure(name, sent, func() {
			c.machines[from].process.stop()
			shell(t, `rsync -a --delete --inplace "$1/" "$2"; sync`, c.dataOf(from), url)
			c.start(from)
		})
	}
}
