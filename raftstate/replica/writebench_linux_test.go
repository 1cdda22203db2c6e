package replica

import (
	"bufio"
	"crypto/rand"
	"fmt"
	mathrand "math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"
	"time"

	bolt "go.etcd.io/bbolt"

	"github.com/onelease/onelease/test/testkit"
)

// A workload fills a directory with some rows or files, and returns a function that makes one small, durable write.
type workload func(b *testing.B, dir string, count int) (write func())

// BenchmarkWrite measures the Sync after an application's write, in a group of three. A row has 1 kB. It needs sqlite3 and git.
func BenchmarkWrite(b *testing.B) {
	for _, w := range []struct {
		name  string
		start workload
		usual int
	}{
		{"sqlite-wal", sqliteWith("wal"), 100_000},
		{"sqlite-journal", sqliteWith("delete"), 100_000},
		{"bbolt", startBolt, 100_000},
		{"git", startGit, 1000},
	} {
		for _, count := range []int{w.usual, 10 * w.usual} {
			b.Run(fmt.Sprintf("%s/%d", w.name, count), func(b *testing.B) {
				g := benchGroup(b)
				a := g.machines[0]
				write := w.start(b, a.data, count)
				g.form(fullSize)
				timeWrites(b, a, write)
			})
		}
	}
}

// BenchmarkRoundTrips shows how often a small write waits for the other machines.
func BenchmarkRoundTrips(b *testing.B) {
	for _, delay := range []time.Duration{0, 150 * time.Millisecond} {
		b.Run(delay.String(), func(b *testing.B) {
			g := benchGroup(b)
			a := g.machines[0]
			write := sqliteWith("wal")(b, a.data, 1000)
			g.form(fullSize)
			g.network.set(func() { g.network.delay = delay })
			timeWrites(b, a, write)
		})
	}
}

func timeWrites(b *testing.B, holder *machine, write func()) {
	write()
	testkit.Check(b, holder.sync())
	before := holder.holder.Stats()

	var writes, syncs []time.Duration
	for b.Loop() {
		start := time.Now()
		write()
		written := time.Now()
		testkit.Check(b, holder.sync())
		writes = append(writes, written.Sub(start))
		syncs = append(syncs, time.Since(written))
	}

	after := holder.holder.Stats()
	slices.Sort(writes)
	slices.Sort(syncs)
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(writes[b.N/2].Seconds()*1e3, "write-ms")
	b.ReportMetric(syncs[b.N/2].Seconds()*1e3, "sync-ms")
	b.ReportMetric(syncs[b.N-1].Seconds()*1e3, "max-sync-ms")
	b.ReportMetric((after.Frozen-before.Frozen).Seconds()*1e3/float64(b.N), "frozen-ms")
	b.ReportMetric(float64(after.Bytes-before.Bytes)/1e3/float64(b.N), "sent-kB")
}

// sqliteWith keeps the database open from the first write on, as a server does.
func sqliteWith(journal string) workload {
	return func(b *testing.B, dir string, count int) func() {
		runIn(b, dir, "sqlite3", "db", fmt.Sprintf(`create table t(v); insert into t select randomblob(1000) from generate_series(1, %d);
			pragma journal_mode = %s`, count, journal))

		cmd := exec.CommandContext(b.Context(), "sqlite3", "-bail")
		cmd.Dir = dir
		in := testkit.Must(cmd.StdinPipe())
		out := bufio.NewReader(testkit.Must(cmd.StdoutPipe()))
		testkit.Check(b, cmd.Start())
		b.Cleanup(func() { cmd.Wait() })

		opening := ".open db\n"
		return func() {
			fmt.Fprintln(in, opening+"insert into t values (randomblob(1000)); select 'done';")
			opening = ""
			testkit.Must(out.ReadString('\n'))
		}
	}
}

func startBolt(b *testing.B, dir string, count int) func() {
	open := func() *bolt.DB { return testkit.Must(bolt.Open(filepath.Join(dir, "db"), 0o600, nil)) }
	insert := func(db *bolt.DB, rows int) {
		testkit.Check(b, db.Update(func(tx *bolt.Tx) error {
			bucket := testkit.Must(tx.CreateBucketIfNotExists([]byte("t")))
			bucket.FillPercent = 1
			for range rows {
				key := fmt.Appendf(nil, "%09d", testkit.Must(bucket.NextSequence()))
				testkit.Check(b, bucket.Put(key, []byte(randomText(980))))
			}
			return nil
		}))
	}

	const batch = 10_000
	db := open()
	for range count / batch {
		insert(db, batch)
	}
	testkit.Check(b, db.Close())

	db = nil // until the checkout is over
	return func() {
		if db == nil {
			db = open()
			b.Cleanup(func() { db.Close() })
		}
		insert(db, 1)
	}
}

// startGit makes a repository whose files and loose objects have twice as many names as count.
func startGit(b *testing.B, dir string, count int) func() {
	change := func(n int) {
		folder := filepath.Join(dir, fmt.Sprint(n/100))
		testkit.Check(b, os.MkdirAll(folder, 0o700))
		testkit.Check(b, os.WriteFile(filepath.Join(folder, fmt.Sprint(n)), []byte(rand.Text()), 0o600))
	}
	commit := func() {
		runIn(b, dir, "git", "add", "--all")
		runIn(b, dir, "git", "-c", "user.name=a", "-c", "user.email=a@example.i2p", "-c", "gc.auto=0", "-c", "maintenance.auto=false",
			"commit", "--quiet", "--message", "change")
	}

	runIn(b, dir, "git", "init", "--quiet")
	for n := range count {
		change(n)
	}
	commit()
	return func() {
		change(mathrand.N(count))
		commit()
	}
}

func runIn(b *testing.B, dir, program string, args ...string) {
	cmd := exec.Command(program, args...)
	cmd.Dir = dir
	cmd.Env = []string{"GIT_CONFIG_NOSYSTEM=1"}
	if out, err := cmd.CombinedOutput(); err != nil {
		b.Fatalf("%s: %v: %s", program, err, out)
	}
}
