package replica

import (
	"crypto/rand"
	"fmt"
	"io"
	mathrand "math/rand/v2"
	"os"
	"path/filepath"
	"runtime/metrics"
	"testing"
	"time"

	"github.com/onelease/onelease/test/testkit"
)

// These benchmarks run in real time, with all members in one process, and no delay between them.

func benchGroup(b *testing.B) *group {
	g := newGroup(b)
	b.Cleanup(func() {
		for _, m := range g.machines {
			m.kill()
		}
	})
	return g
}

// BenchmarkSync measures the gate of a group of three, beside an open file of 1 MiB.
func BenchmarkSync(b *testing.B) {
	g := benchGroup(b)
	g.form(fullSize)
	a := g.machines[0]
	a.confirm("f", randomText(1<<20))
	f := testkit.Must(os.OpenFile(filepath.Join(a.data, "f"), os.O_WRONLY, 0))
	defer f.Close()

	b.Run("no-change", func(b *testing.B) {
		for b.Loop() {
			if err := a.sync(); err != nil {
				b.Fatal(err)
			}
		}
	})
	b.Run("one-block", func(b *testing.B) {
		for b.Loop() {
			testkit.Must(f.WriteAt([]byte(rand.Text()), 0))
			testkit.Check(b, a.sync())
		}
	})
}

// BenchmarkLife takes data through the steps that read or write all of it, and reports the peak of the heap.
// Run it with -benchtime 1x.
func BenchmarkLife(b *testing.B) {
	for _, size := range []struct{ files, kib int }{{1, 64 << 10}, {1, MaxBytes>>10 - 4}, {MaxNames - 1, 1}} {
		b.Run(fmt.Sprintf("%dx%dKiB", size.files, size.kib), func(b *testing.B) {
			for b.Loop() {
				g := benchGroup(b)
				first, second := g.machines[0], g.machines[1]
				source := mathrand.NewChaCha8([32]byte{})
				fill := func(kib int) {
					for i := range size.files {
						f := testkit.Must(os.OpenFile(filepath.Join(first.data, fmt.Sprint(i)), os.O_WRONLY|os.O_CREATE, 0o600))
						testkit.Must(io.CopyN(f, source, int64(kib)<<10))
						testkit.Check(b, f.Close())
					}
				}

				fill(size.kib)
				measure(b, "found", func() { g.form(1) })
				measure(b, "join", func() {
					second.join()
					first.settle(first, second)
				})
				measure(b, "checkout", func() { testkit.Check(b, second.member.Export(b.Context(), second.data)) })
				second.kill()

				first.holder.Suspend()
				fill(size.kib/2 + 1)
				first.holder.Resume("v1")
				measure(b, "rewrite", func() { testkit.Check(b, first.sync()) })
			}
		})
	}
}

func measure(b *testing.B, name string, step func()) {
	done := make(chan struct{})
	peak := make(chan uint64)
	go func() {
		var highest uint64
		sample := []metrics.Sample{{Name: "/memory/classes/heap/objects:bytes"}}
		for {
			metrics.Read(sample)
			highest = max(highest, sample[0].Value.Uint64())
			select {
			case <-done:
				peak <- highest
				return
			case <-time.After(10 * time.Millisecond):
			}
		}
	}()

	start := time.Now()
	step()
	close(done)
	b.ReportMetric(time.Since(start).Seconds(), name+"-s")
	b.ReportMetric(float64(<-peak>>20), name+"-MiB")
}
