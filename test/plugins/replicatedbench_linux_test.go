package plugins_test

import (
	"context"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/onelease/onelease/backend/plugin"
	"github.com/onelease/onelease/backend/plugindata"
	"github.com/onelease/onelease/internal/command"
	"github.com/onelease/onelease/internal/memconn"
	"github.com/onelease/onelease/raftstate/replica"
	"github.com/onelease/onelease/test/programs"
	"github.com/onelease/onelease/test/testkit"
)

// BenchmarkReplicatedRead requests pages as BenchmarkCommand does, of a server whose data is replicated and of one whose
// data is not. Each has three files open for writing, like SQLite with a WAL. A read asks no other member, so there is none.
func BenchmarkReplicatedRead(b *testing.B) {
	server := programs.Build(b, "test/notesserver")
	start := func(dir string) visitedSite {
		args := []string{"sh", "-c", `echo note >journal; exec "$0" 7>>journal 8>>wal 9>>shm`, server}
		return startSite(b, testkit.Must(plugin.New(plugin.Config{Name: "app", Command: &command.Source{Args: args}, Dir: dir})))
	}

	dir := b.TempDir()
	replicate(b, plugindata.Open(dir))
	plain := start(b.TempDir())
	replicated := start(dir)

	for _, load := range []struct {
		name        string
		size        int64
		keepsStream bool
	}{{"1kB", 1e3, false}, {"1kB-same-stream", 1e3, true}, {"100kB", 1e5, false}, {"20MB", 2e7, false}} {
		b.Run(load.name, func(b *testing.B) {
			without := timedRequest(b, plain, load.size, load.keepsStream)
			with := timedRequest(b, replicated, load.size, load.keepsStream)

			var plainTimes, replicatedTimes []time.Duration
			for b.Loop() { // they take turns, so both meet the same load
				plainTimes = append(plainTimes, without())
				replicatedTimes = append(replicatedTimes, with())
			}
			b.ReportMetric(0, "ns/op")
			b.ReportMetric(medianMicros(plainTimes), "plain-µs")
			b.ReportMetric(medianMicros(replicatedTimes), "replicated-µs")
			b.ReportMetric(medianMicros(replicatedTimes)/medianMicros(plainTimes), "ratio")
		})
	}
}

func medianMicros(times []time.Duration) float64 {
	slices.Sort(times)
	return float64(times[len(times)/2].Microseconds())
}

// replicate gives a store the holder of a new group.
func replicate(b *testing.B, store *plugindata.Store) {
	dir, _, err := store.BeginCheckout(b.Context())
	testkit.Check(b, err)
	testkit.Check(b, os.MkdirAll(dir, 0o700))

	config := replica.Config{
		Dir:      filepath.Join(b.TempDir(), "member"),
		Group:    "group",
		Machine:  "a",
		Listener: memconn.Listen("a"),
		Dial:     func(context.Context, string) (net.Conn, error) { return nil, net.ErrClosed },
		Logger:   slog.New(slog.DiscardHandler),
	}
	testkit.Check(b, replica.Found(b.Context(), config, dir, ""))
	member := testkit.Must(replica.Open(config))
	b.Cleanup(func() { member.Close() })

	holder := testkit.Must(member.Lead(b.Context()))
	testkit.Check(b, holder.Checkout(dir, store.Freeze))
	holder.Resume("")
	store.SetKeeper(readKeeper{holder: holder})
}

// A readKeeper has the methods that a plugin needs without a release or a backup.
type readKeeper struct {
	plugindata.Keeper
	holder *replica.Holder
}

func (k readKeeper) Await(ctx context.Context) error {
	_, err := k.holder.Sync(ctx)
	return err
}

func (k readKeeper) Err() error            { return k.holder.Err() }
func (k readKeeper) Resume(program string) { k.holder.Resume(program) }
func (k readKeeper) Program() string       { return "" }
