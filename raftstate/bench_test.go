package raftstate

import (
	"bytes"
	"fmt"
	"os"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/onelease/onelease/raftstate/ledger"
	"github.com/onelease/onelease/raftstate/ledger/ledgertest"
	"github.com/onelease/onelease/raftstate/statepb"
)

// BenchmarkIssue measures how many records per second a single-node cluster can issue to one
// caller.
func BenchmarkIssue(b *testing.B) {
	for name, config := range map[string]func(*testing.B) Config{
		"memory": func(*testing.B) Config { return Config{InMemory: true} },
		"nosync": func(b *testing.B) Config { return Config{Dir: b.TempDir(), noSync: true} },
		"fsync":  func(b *testing.B) Config { return Config{Dir: b.TempDir()} },
	} {
		for _, batch := range []int{1, 10, 100} {
			b.Run(fmt.Sprintf("%s/batch=%d", name, batch), func(b *testing.B) {
				s := open(b, config(b))
				defer s.Close()
				seq := uint64(1)
				for b.Loop() {
					if _, err := s.Apply(b.Context(), ledger.Issue(ledgertest.Hash(1), ledgertest.Records(seq, batch)...)); err != nil {
						b.Fatal(err)
					}
					seq += uint64(batch)
				}
				b.ReportMetric(float64(seq-1)/b.Elapsed().Seconds(), "records/s")
			})
		}
	}
}

// BenchmarkReportPool measures concurrent reports from frontends, which raft commits in batches.
func BenchmarkReportPool(b *testing.B) {
	s := open(b, Config{Dir: b.TempDir()})
	defer s.Close()
	if _, err := s.Apply(b.Context(), ledger.PutFrontend("a", ledgertest.Hash(1), ledger.Roles{Member: true})); err != nil {
		b.Fatal(err)
	}
	b.SetParallelism(50) // 100 routers on two cores
	b.RunParallel(func(pb *testing.PB) {
		for pb.Next() {
			if _, err := s.Apply(b.Context(), ledger.ReportPool("a", ledger.Pool{Up: true, Leases: ledgertest.Leases(16)})); err != nil {
				b.Error(err)
			}
		}
	})
}

func BenchmarkState(b *testing.B) {
	s := open(b, Config{InMemory: true})
	defer s.Close()
	for b.Loop() {
		if s.State().Destination(ledgertest.Hash(1)).LastSeq != 0 {
			b.Fatal("LastSeq is not 0 in an empty store")
		}
	}
}

// These constants are the workload of the benchmarks below: routers that each report a full pool
// twice a minute, and a leader that issues a LeaseSet every 1.25 s.
const (
	benchFrontends = 100
	benchLeases    = 16
	reportsPerDay  = benchFrontends * 24 * 60 * 2
	issuesPerDay   = 24 * 60 * 60 / 1.25
)

// benchCommands returns the commands that build the state for that workload.
func benchCommands() []*statepb.Command {
	var cmds []*statepb.Command
	for i := range benchFrontends {
		name := fmt.Sprint("router-", i)
		cmds = append(cmds, ledger.PutFrontend(name, ledgertest.Hash(1), ledger.Roles{Member: true}), benchReport(name))
	}
	return cmds
}

func benchReport(name string) *statepb.Command {
	return ledger.ReportPool(name, ledger.Pool{Up: true, Leases: ledgertest.Leases(benchLeases)})
}

func benchCluster(b *testing.B) *Store {
	b.Helper()
	stores := tcpCluster(b, 3, LAN())
	for _, cmd := range benchCommands() {
		if _, err := stores[0].Apply(b.Context(), cmd); err != nil {
			b.Fatal(err)
		}
	}
	return stores[0]
}

// logBytes returns the mean size of the log entries from index from onwards, without the overhead
// of raft and bolt.
func logBytes(b *testing.B, s *Store, from uint64) float64 {
	b.Helper()
	total, last := 0, s.raft.LastIndex()
	first, err := s.files.logs.FirstIndex()
	if err != nil {
		b.Fatal(err)
	}
	from = max(from, first) // older entries are in a snapshot
	for i := from; i <= last; i++ {
		entry := new(raft.Log)
		if err := s.files.logs.GetLog(i, entry); err != nil {
			b.Fatal(err)
		}
		total += len(entry.Data)
	}
	return float64(total) / float64(last-from+1)
}

// diskBytes returns the number of bytes that this process has written to disk, for all nodes
// together.
func diskBytes() float64 {
	content, _ := os.ReadFile("/proc/self/io")
	for line := range bytes.Lines(content) {
		var n float64
		if _, err := fmt.Sscanf(string(line), "write_bytes: %f", &n); err == nil {
			return n
		}
	}
	return 0
}

// measureCommands runs f and reports the rate and sizes of the commands that it commits.
func measureCommands(b *testing.B, s *Store, perDay float64, f func()) {
	from, startDiskBytes := s.raft.LastIndex()+1, diskBytes()
	f()
	b.StopTimer()
	size := logBytes(b, s, from)
	b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "commands/s")
	b.ReportMetric(size, "log-B/command")
	b.ReportMetric(size*perDay/1e6, "log-MB/day")
	b.ReportMetric((diskBytes()-startDiskBytes)/3/float64(b.N), "disk-B/command")
}

// BenchmarkClusterReport measures reports from 100 concurrent frontends to a three-node cluster,
// over loopback TCP and with fsync on every node.
func BenchmarkClusterReport(b *testing.B) {
	s := benchCluster(b)
	var next atomic.Int64
	b.SetParallelism(benchFrontends / 2) // multiplied by the number of cores
	measureCommands(b, s, reportsPerDay, func() {
		b.ResetTimer()
		b.RunParallel(func(pb *testing.PB) {
			name := fmt.Sprint("router-", next.Add(1)%benchFrontends)
			for pb.Next() {
				if _, err := s.Apply(b.Context(), benchReport(name)); err != nil {
					b.Error(err)
				}
			}
		})
	})
}

// BenchmarkClusterIssue measures a leader that issues LeaseSets sequentially.
func BenchmarkClusterIssue(b *testing.B) {
	s := benchCluster(b)
	seq := uint64(0)
	measureCommands(b, s, issuesPerDay, func() {
		b.ResetTimer()
		for range b.N {
			seq++
			if _, err := s.Apply(b.Context(), ledger.Issue(ledgertest.Hash(1), ledgertest.Record(seq, "router-7"))); err != nil {
				b.Fatal(err)
			}
		}
	})
}

// BenchmarkSnapshot measures writing a snapshot of the workload's state with fsync.
// BenchmarkRestore measures decoding it, as a node does at startup.
func BenchmarkSnapshot(b *testing.B) {
	s := open(b, Config{Dir: b.TempDir()})
	defer s.Close()
	for _, cmd := range benchCommands() {
		if _, err := s.Apply(b.Context(), cmd); err != nil {
			b.Fatal(err)
		}
	}
	for b.Loop() {
		if err := s.Snapshot(); err != nil {
			b.Fatal(err)
		}
	}
}

func BenchmarkRestore(b *testing.B) {
	s := ledger.New()
	for _, cmd := range benchCommands() {
		s, _, _ = s.Apply(1, cmd)
	}
	content := ledgertest.Encode(b, s)
	b.SetBytes(int64(len(content)))
	for b.Loop() {
		if _, err := ledger.Decode(content); err != nil {
			b.Fatal(err)
		}
	}
}

// BenchmarkTransfer measures a planned transfer of leadership from each node to the next.
func BenchmarkTransfer(b *testing.B) {
	stores := tcpCluster(b, 3, LAN())
	current := 0
	for b.Loop() {
		next := (current + 1) % 3
		if err := stores[current].Transfer(b.Context(), nodeID(next)); err != nil {
			b.Fatal(err)
		}
		waitUntilLeader(b, stores[next])
		current = next
	}
}

func waitUntilLeader(b *testing.B, s *Store) {
	b.Helper()
	timeout := time.After(10 * time.Second)
	for !s.Leader().Self {
		changed := s.LeaderChanged()
		if s.Leader().Self {
			return
		}
		select {
		case <-changed:
		case <-timeout:
			b.Fatal("the target node is not the leader after 10s")
		}
	}
}
