//go:build unix

package stock

import (
	"context"
	"fmt"
	"log/slog"
	"runtime"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/frontend"
	"github.com/onelease/onelease/frontend/stock/guest"
	"github.com/onelease/onelease/frontend/stock/guest/guesttest"
	"github.com/onelease/onelease/test/embedded"
)

// benchHosted is how many Destinations BenchmarkHosting opens concurrently.
const benchHosted = 200

// BenchmarkHosting measures the memory, goroutines and CPU time of an idle hosted Destination on
// two serving routers, with and without a publisher. The embedded routers' share is included.
// Tenants (guests) normally use frontends in other processes; here the frontends run in this
// process, so both sides are counted.
func BenchmarkHosting(b *testing.B) {
	for _, guests := range []bool{false, true} {
		for _, publish := range []bool{false, true} {
			b.Run(fmt.Sprintf("guests=%v/published=%v", guests, publish), func(b *testing.B) {
				for b.Loop() {
					benchHosting(b, guests, publish)
				}
			})
		}
	}
}

func benchHosting(b *testing.B, guests, publish bool) {
	network := embedded.Start(embedded.Config{})
	defer network.Close()
	cfg := onelease.HostingConfig{Routers: network.Routers(), Logger: slog.New(slog.DiscardHandler)}
	if guests {
		cfg.Routers = nil
		for _, r := range network.Routers() {
			server := guest.ServerConfig{Name: r.Name, Member: r.Member, Publisher: r.Publisher, Logger: cfg.Logger}
			p := guesttest.New(server, frontend.RouterConfig{Addr: r.Addr, Dial: r.Dial}, r.DontPublish)
			p.Start()
			defer p.Kill()
			cfg.Frontends = append(cfg.Frontends, onelease.RemoteFrontend{Name: r.Name, Dial: p.Dial, Member: r.Member, Publisher: r.Publisher})
		}
	}
	hosting, err := onelease.NewHosting(cfg)
	if err != nil {
		b.Fatal(err)
	}
	defer hosting.Close()
	before := measureUsage()
	var group sync.WaitGroup
	for range benchHosted {
		group.Go(func() {
			ctx, cancel := context.WithTimeout(b.Context(), time.Minute)
			defer cancel()
			if _, err := hosting.Open(ctx, onelease.Opening{Publish: publish}); err != nil {
				b.Error(err)
			}
		})
	}
	group.Wait()
	time.Sleep(20 * time.Second) // wait for all tunnels to be built
	const span = 10 * time.Second
	began := measureUsage()
	time.Sleep(span)
	open := measureUsage() // includes the memory that footprint itself uses
	each := func(from, to float64) float64 { return (to - from) / benchHosted }
	b.ReportMetric(each(before.memory, open.memory)/1024, "KiB/destination")
	b.ReportMetric(each(before.goroutines, open.goroutines), "goroutines/destination")
	b.ReportMetric(each(began.cpu, open.cpu)/span.Seconds()*1e6, "µs-CPU/s/destination")
	b.ReportMetric(0, "ns/op")
}

// A resourceUsage is a snapshot of this process's resource use.
type resourceUsage struct {
	memory     float64 // bytes of heap and stacks in use
	goroutines float64
	cpu        float64 // seconds
}

func measureUsage() resourceUsage {
	runtime.GC()
	runtime.GC() // collect what the first cycle's finalizers released
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	var r syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &r) // fails only for invalid arguments
	cpu := time.Duration(r.Utime.Nano() + r.Stime.Nano())
	return resourceUsage{float64(m.HeapInuse + m.StackInuse), float64(runtime.NumGoroutine()), cpu.Seconds()}
}
