package streaming

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

const (
	meanPage     = 27_500
	pagePatience = time.Minute
)

// A town is a site and its visitors, which are as demanding as i2pd.
type town struct {
	t        *testing.T
	wire     *wire
	site     *end       // the first of machines
	machines []*end     // which share one line
	random   *rand.Rand // for the arrivals
	patience time.Duration
	running  sync.WaitGroup

	mu    sync.Mutex
	pages []pageResult
}

// A townConfig describes a town. The zero value has an unlimited line and the public profile.
type townConfig struct {
	rate   int           // of the site's line, in bytes per second
	queue  time.Duration // of that line; 8 s by default
	spread float64       // scales the spread of the round trips; 1 by default
	limits Limits
	// machines is the number of Stacks behind the line; 1 by default. Each visitor reaches one, as in a cluster.
	machines int
	seed     uint64 // of the visitors and their arrivals
	// patience is how long a visitor waits for a page; pagePatience by default.
	patience time.Duration
}

type pageResult struct {
	known      bool
	dropped    bool // the visitor has dropped a stream, as i2pd does if both copies of a first packet are lost
	size       int
	begun, end time.Time
	err        error
}

func runTown(t *testing.T, c townConfig, test func(*testing.T, *town)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newWire(1 + c.seed)
		w.profile = w.profile.ScaleSpread(cmp.Or(c.spread, 1))
		w.rate, w.queue, w.strict = c.rate, cmp.Or(c.queue, 8*time.Second), true
		tn := &town{t: t, wire: w, random: rand.New(rand.NewPCG(1+c.seed, 2)), patience: cmp.Or(c.patience, pagePatience)}
		for range max(c.machines, 1) {
			tn.addMachine(c.limits)
		}
		t.Cleanup(func() { time.Sleep(time.Minute) })
		test(t, tn)
		tn.running.Wait()
	})
}

// runTowns runs a town for each of the first seeds, and then judges them together. The order of concurrent
// goroutines varies, so that even one seed has several outcomes.
func runTowns(t *testing.T, seeds int, c townConfig, test func(*testing.T, *town) summary, judge func(summary)) {
	t.Parallel()
	all := make([]summary, seeds)
	t.Cleanup(func() { // after the parallel subtests
		o := combine(all)
		t.Log("together:", o)
		judge(o)
	})

	for seed := range seeds {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			c := c
			c.seed = uint64(seed)
			runTown(t, c, func(t *testing.T, tn *town) { all[seed] = test(t, tn) })
		})
	}
}

func (tn *town) addMachine(limits Limits) {
	m := tn.wire.add(tn.t, Config{Limits: limits})
	tn.machines = append(tn.machines, m)
	tn.site = tn.machines[0]
	m.line = tn.site.line
	ln, err := m.Listen(80)
	if err != nil {
		tn.t.Fatal(err)
	}
	go func() {
		for conn, err := ln.Accept(); err == nil; conn, err = ln.Accept() {
			go servePages(conn)
		}
	}()
}

// servePages answers each size with that many bytes.
func servePages(conn net.Conn) {
	defer conn.Close()
	var size uint32
	for binary.Read(conn, binary.BigEndian, &size) == nil {
		conn.Write(make([]byte, size))
	}
}

func (tn *town) newVisitor() *end { return tn.wire.add(tn.t, Config{}) }

// visitorAt returns a visitor with the given round trip.
func (tn *town) visitorAt(roundTrip time.Duration) *end {
	v := tn.newVisitor()
	tn.wire.set(func() {
		v.profile = tn.wire.profile.ScaleSpread(0)
		v.profile.RoundTrip = roundTrip
	})
	return v
}

// get fetches a page in the background.
func (tn *town) get(v *end, size int, known bool) {
	tn.running.Go(func() {
		r := pageResult{known: known, size: size, begun: time.Now()}
		r.err = tn.fetch(v, size, tn.patience)
		r.end = time.Now()
		tn.wire.set(func() { r.dropped = len(v.dropped) > 0 })
		tn.mu.Lock()
		defer tn.mu.Unlock()
		tn.pages = append(tn.pages, r)
	})
}

// fetch sends its request with the SYN, as a browser's proxy does.
func (tn *town) fetch(v *end, size int, patience time.Duration) error {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	machine := tn.machines[v.seed%uint64(len(tn.machines))]
	st, err := v.Dial(WithConnectDelay(ctx, time.Millisecond), machine.remote, 0, 80)
	if err != nil {
		return err
	}
	deadline, _ := ctx.Deadline()
	st.SetDeadline(deadline)
	binary.Write(st, binary.BigEndian, uint32(size))
	if _, err := io.CopyN(io.Discard, st, int64(size)); err != nil {
		st.Reset()
		return err
	}
	return st.Close()
}

// regulars returns visitors that have been served.
func (tn *town) regulars(n int) (all []*end) {
	for range n {
		all = append(all, tn.newVisitor())
		tn.get(all[len(all)-1], 100, false)
		time.Sleep(100 * time.Millisecond)
	}
	tn.running.Wait()
	return all
}

// settleIn brings each machine a small request every second for two minutes, from which it learns its usual
// round trips. Until then it assumes a slow day, and notices a full line late.
func (tn *town) settleIn() {
	for range 120 {
		for range tn.machines {
			tn.get(tn.newVisitor(), 100, false)
		}
		time.Sleep(time.Second)
	}
	tn.running.Wait()
}

// capacity returns the pages per second that would fill the line, if they had no overhead.
func (tn *town) capacity() float64 { return float64(tn.wire.rate) / meanPage }

// offer requests pages of 5 to 50 kB at random times. Every nth is for one of the regulars, if there are any,
// and the others are for newcomers.
func (tn *town) offer(perSecond float64, d time.Duration, regulars []*end, nth int) {
	end := time.Now().Add(d)
	for i := 0; time.Now().Before(end); i++ {
		size := 5000 + 5000*(7*i%10)
		if len(regulars) > 0 && i%nth == 0 {
			tn.get(regulars[i/nth%len(regulars)], size, true)
		} else {
			tn.get(tn.newVisitor(), size, false)
		}
		time.Sleep(time.Duration(tn.random.ExpFloat64() / perSecond * float64(time.Second)))
	}
}

// A summary describes the pages of a time span.
type summary struct {
	use                     float64 // of the line, by the pages that were completed in the span
	served, refused, failed int     // of those that were requested in it
	knownRefused            int
	dropped                 int // of the failed ones
	median, longest         time.Duration
}

func (tn *town) summarize(from, to time.Time) (o summary) {
	tn.running.Wait()
	var took []time.Duration
	for _, p := range tn.pages {
		if tn.wire.rate > 0 && p.err == nil && p.end.After(from) && p.end.Before(to) {
			o.use += float64(p.size) / to.Sub(from).Seconds() / float64(tn.wire.rate)
		}
		switch {
		case p.begun.Before(from) || !p.begun.Before(to):
		case p.err == nil:
			o.served++
			took = append(took, p.end.Sub(p.begun))
		case !errors.Is(p.err, ErrRefused):
			o.failed++
			if p.dropped {
				o.dropped++
			}
		case p.known:
			o.knownRefused++
		default:
			o.refused++
		}
	}
	if slices.Sort(took); len(took) > 0 {
		o.median, o.longest = took[len(took)/2], took[len(took)-1]
	}
	return o
}

// combine adds the counts, and averages the use and the median.
func combine(all []summary) (sum summary) {
	for _, o := range all {
		sum.use += o.use / float64(len(all))
		sum.median += o.median / time.Duration(len(all))
		sum.longest = max(sum.longest, o.longest)
		sum.served += o.served
		sum.refused += o.refused
		sum.knownRefused += o.knownRefused
		sum.failed += o.failed
		sum.dropped += o.dropped
	}
	return sum
}

func (o summary) String() string {
	return fmt.Sprintf("%.0f %% of the line; %d served in %.1f s at the median and %.1f s at most, %d newcomers and %d known visitors refused, %d failed, %d of them dropped",
		100*o.use, o.served, o.median.Seconds(), o.longest.Seconds(), o.refused, o.knownRefused, o.failed, o.dropped)
}

// watchOverload polls the site's Stats until the returned function is called, which returns the seconds
// in which they have reported an overload.
func (tn *town) watchOverload() (stop func() int) {
	done, result := make(chan struct{}), make(chan int)
	go func() {
		seconds := 0
		for {
			select {
			case <-done:
				result <- seconds
				return
			case <-time.After(time.Second):
				if tn.site.Stats().Overloaded {
					seconds++
				}
			}
		}
	}()
	return func() int {
		close(done)
		return <-result
	}
}

// expectNoOverload offers pages, and checks that none is refused, that hardly any fails, and that the site
// reports no overload.
func (tn *town) expectNoOverload(perSecond float64, d time.Duration) summary {
	tn.t.Helper()
	start, stop := time.Now(), tn.watchOverload()
	tn.offer(perSecond, d, nil, 0)
	o := tn.summarize(start, time.Now())
	overloaded := stop()
	tn.t.Log(o)
	if o.refused > 0 || o.failed-o.dropped > 1+o.served/100 || o.dropped > 1+o.served/30 || overloaded > 0 {
		tn.t.Errorf("got %v, and an overload for %d s; want no refusal, hardly a failure and no overload", o, overloaded)
	}
	return o
}
