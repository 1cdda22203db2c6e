package streaming

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p/streaming/download"
	"github.com/onelease/onelease/i2p/streaming/streamrecord"
	"github.com/onelease/onelease/test/testkit"
)

// BenchmarkTakeover measures in real time what an heir does with 100 downloads that are half done. Its service reads
// a sparse file. The pauses count from the takeover. A visitor loads one page after another, before and during it.
func BenchmarkTakeover(b *testing.B) {
	for _, size := range []int64{20e6, 1e9} {
		b.Run(fmt.Sprint(size/1e6, "MB"), func(b *testing.B) {
			for b.Loop() {
				measureTakeover(b, 100, size)
			}
		})
	}
}

func measureTakeover(b *testing.B, downloads int, size int64) {
	path := testkit.WriteFile(b, filepath.Join(b.TempDir(), "file.bin"), "", 0o600)
	testkit.Check(b, os.Truncate(path, size))
	service := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/" {
			w.Write(testFile[:5000])
			return
		}
		setResumable(w)
		http.ServeFile(w, r, path)
	})

	w := newUniformWire(1)
	w.delay = 200 * time.Millisecond
	c := newCluster(b, w)
	first := c.start(Config{}, service)
	var conns []*connection
	for range downloads {
		conn := c.connect()
		io.WriteString(conn, "GET /file HTTP/1.1\r\nHost: site\r\n\r\n") // it pauses once its buffer is full
		conns = append(conns, conn)
	}
	time.Sleep(10 * time.Second)
	pagesBefore := c.timePages(time.After(10 * time.Second))

	c.lose()
	first.Close()
	time.Sleep(time.Second)
	for _, conn := range conns {
		conn.SetReadDeadline(time.Now().Add(10 * time.Millisecond))
		io.Copy(io.Discard, conn)
		conn.SetReadDeadline(time.Time{})
	}
	c.skipAhead(size / 2)
	time.Sleep(time.Second)

	began := time.Now()
	heir := c.takeOver(Config{}, service)
	var mu sync.Mutex
	var continued, refused []time.Duration
	var waiting sync.WaitGroup
	for _, conn := range conns {
		waiting.Go(func() {
			_, err := conn.Read(make([]byte, 1))
			mu.Lock()
			defer mu.Unlock()
			if err == nil {
				continued = append(continued, time.Since(began))
			} else {
				refused = append(refused, time.Since(began))
			}
		})
	}
	done := make(chan time.Time)
	go func() {
		waiting.Wait()
		close(done)
	}()
	pagesDuring := c.timePages(done)

	b.ReportMetric(float64(len(continued)), "continued")
	b.ReportMetric(quantile(continued, 0.5).Seconds(), "median-pause-s")
	b.ReportMetric(quantile(continued, 1).Seconds(), "longest-pause-s")
	b.ReportMetric(quantile(refused, 0.5).Seconds(), "median-reset-s")
	b.ReportMetric(float64(heir.buffered.Load())/1e6, "buffered-MB")
	b.ReportMetric(float64(quantile(pagesBefore, 0.5).Milliseconds()), "page-before-ms")
	b.ReportMetric(float64(quantile(pagesDuring, 0.5).Milliseconds()), "page-during-ms")
	b.ReportMetric(float64(quantile(pagesDuring, 0.95).Milliseconds()), "page-during-p95-ms")
}

// skipAhead rewrites the checkpoints of a file of zeros as if each download had begun that many bytes earlier.
func (c *cluster) skipAhead(distance int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	zeros := make([]byte, 1<<20)
	for id, encoded := range c.records {
		record := testkit.Must(streamrecord.Parse(encoded))
		checkpoint, err := download.ParseCheckpoint(record.Download)
		if err != nil {
			continue
		}

		var watcher download.Watcher
		watcher.NoteRead(checkpoint.Request)
		body := watcher.NoteWrite(fmt.Appendf(nil, "HTTP/1.1 200 OK\r\n"+resumable+"Content-Length: %d\r\n\r\n", checkpoint.Length))
		for covered := checkpoint.Covered + distance; body.Written < covered; {
			watcher.NoteWrite(zeros[:min(covered-body.Written, int64(len(zeros)))])
		}
		checkpoint.Cover(body)
		checkpoint.FirstOffset += distance
		record.Download = checkpoint.Bytes()
		c.records[id] = record.Bytes()
	}
}

// timePages loads pages until done, and returns their times.
func (c *cluster) timePages(done <-chan time.Time) (times []time.Duration) {
	conn := c.connect()
	defer conn.Close()
	for {
		began := time.Now()
		io.Copy(io.Discard, conn.request("GET /"))
		times = append(times, time.Since(began))
		select {
		case <-done:
			return times
		default:
		}
	}
}

func quantile(times []time.Duration, q float64) time.Duration {
	if len(times) == 0 {
		return 0
	}
	return slices.Sorted(slices.Values(times))[int(q*float64(len(times)-1))]
}

// BenchmarkWatchedResponse measures what a sender pays for hashing a download and for its checkpoints.
func BenchmarkWatchedResponse(b *testing.B) {
	for _, isWatched := range []bool{false, true} {
		b.Run(fmt.Sprint("watched=", isWatched), func(b *testing.B) {
			visitor, site := pipedStacks(b)
			if isWatched {
				site.records.save = func(uint32, []byte) {}
				site.downloads = download.NewBackend(nil, nil)
			}
			ln := testkit.Must(site.Listen(80))
			in := testkit.Must(visitor.Dial(b.Context(), site.self, 0, 80))
			io.WriteString(in, "GET / HTTP/1.1\r\n\r\n")
			out := testkit.Must(ln.Accept())
			chunk, buffer := make([]byte, 32<<10), make([]byte, 1e6)
			go func() {
				out.Read(chunk)
				_, err := io.WriteString(out, "HTTP/1.1 200 OK\r\n"+resumable+"Content-Length: 1000000000000\r\n\r\n")
				for err == nil {
					_, err = out.Write(chunk)
				}
			}()

			b.SetBytes(int64(len(buffer)))
			before := processorTime(b)
			for b.Loop() {
				testkit.Must(io.ReadFull(in, buffer))
			}
			b.ReportMetric((processorTime(b)-before).Seconds()*1000/float64(b.N), "CPU-ms/MB")
		})
	}
}

func processorTime(b *testing.B) time.Duration {
	var usage syscall.Rusage
	testkit.Check(b, syscall.Getrusage(syscall.RUSAGE_SELF, &usage))
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}
