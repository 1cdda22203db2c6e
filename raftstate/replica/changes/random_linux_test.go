package changes

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/onelease/onelease/internal/dircopy"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/treetest"
)

func TestRandomOperations(t *testing.T) {
	switches.SkipUnlessSlow(t)
	onEachPlace(t, func(t *testing.T, where place) { testSeeds(t, where, 0, 2) })
}

func TestManyRandomOperations(t *testing.T) {
	switches.SkipUnlessLong(t)
	onEachPlace(t, func(t *testing.T, where place) { testSeeds(t, where, 2, 60) })
}

func testSeeds(t *testing.T, where place, from, to uint64) {
	for seed := from; seed < to; seed++ {
		t.Run(fmt.Sprint("seed-", seed), func(t *testing.T) {
			p := &randomProgram{site: newSite(t, where), r: rand.New(rand.NewPCG(seed, 0))}
			defer p.exit()
			for range 30 {
				p.step()
				p.pass()
				p.wantStored()
				p.tracker.Sweep() // the comparison has made all files suspects
			}
		})
	}
}

// A randomProgram changes a tree, also through descriptors and mappings that outlast the names.
type randomProgram struct {
	*site
	r        *rand.Rand
	files    []*os.File
	mappings []mapping
}

type mapping struct {
	memory []byte
	sizer  *os.File // read-only, since a store beyond the end would fault
}

func (p *randomProgram) step() {
	switch p.r.IntN(10) {
	case 0, 1, 2:
		treetest.Mutate(p.r, p.dir)
	case 3:
		treetest.Mutate(p.r, p.dir)
		p.failCut(p.r.IntN(12))
		treetest.Mutate(p.r, p.dir)
	case 4:
		p.open()
		p.open()
	case 5:
		p.restart()
	default:
		p.open()
		p.writeQuietly()
	}
}

func (p *randomProgram) open() {
	names := testkit.Files(p.dir)
	if len(names) == 0 {
		return
	}
	path := filepath.Join(p.dir, names[p.r.IntN(len(names))])
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil { // it is read-only
		return
	}

	if p.r.IntN(2) == 0 {
		p.files = append(p.files, f)
		return
	}
	p.mappings = append(p.mappings, mapping{mapFile(int(f.Fd())), testkit.Must(os.Open(path))})
	f.Close()
}

func (p *randomProgram) writeQuietly() {
	value := byte(p.r.Uint32())
	if len(p.files) > 0 && p.r.IntN(2) == 0 {
		testkit.Must(p.files[p.r.IntN(len(p.files))].WriteAt([]byte{value}, p.r.Int64N(3*heldSize)))
	} else if len(p.mappings) > 0 {
		m := p.mappings[p.r.IntN(len(p.mappings))]
		if size := min(testkit.Must(m.sizer.Stat()).Size(), heldSize); size > 0 {
			m.memory[p.r.Int64N(size)] ^= value
		}
	}

	if p.r.IntN(5) == 0 {
		p.exit()
	}
}

func (p *randomProgram) exit() {
	for _, f := range p.files {
		f.Close()
	}
	for _, m := range p.mappings {
		must(unix.Munmap(m.memory))
		m.sizer.Close()
	}
	p.files = nil
	p.mappings = nil
}

// restart changes the tree unwatched, and then either discards or adopts that.
func (p *randomProgram) restart() {
	p.exit()
	p.tracker.Close()
	treetest.Mutate(p.r, p.dir)

	if p.r.IntN(2) == 0 {
		p.tracker = testkit.Must(Watch(p.dir, p.store))
		return
	}
	p.checkout(p.dir)
	p.tracker = testkit.Must(WatchCheckout(p.dir, p.store))
}

// TestRandomChangesOfALargeFile works near the borders of the chunks that are hashed, and of the processors' shares.
func TestRandomChangesOfALargeFile(t *testing.T) {
	switches.SkipUnlessSlow(t)
	const chunk, chunks = 256 << 10, 36
	s := newSite(t, treetest.Dir)
	r := rand.New(rand.NewPCG(1, 0))
	f := testkit.Must(os.Create(s.path("large")))
	defer f.Close()
	near := func(border int) int64 { return max(0, int64(border*chunk+r.IntN(40_000)-20_000)) }
	somewhere := func() int64 { return near([]int{0, 1, 18, 19, 20, chunks}[r.IntN(6)]) }
	change := func() {
		switch r.IntN(6) {
		case 0:
			testkit.Check(t, f.Truncate(near([]int{15, chunks - 1, chunks, chunks + 1}[r.IntN(4)])))
		case 1:
			testkit.Must(f.WriteAt(make([]byte, r.IntN(2*chunk)), somewhere()))
		case 2:
			dircopy.PunchHole(f, somewhere(), 2*chunk)
		default:
			testkit.Must(f.WriteAt(bytes.Repeat([]byte{byte(r.IntN(3))}, 1+r.IntN(30_000)), somewhere()))
		}
	}

	testkit.Check(t, f.Truncate(chunks*chunk))
	for round := range 60 {
		change()
		if round%7 == 0 {
			s.failCut(0)
		}
		change()
		s.pass()
		s.checkout(s.copy)
		if got, want := testkit.Must(os.ReadFile(s.copy+"/large")), testkit.Must(os.ReadFile(f.Name())); !bytes.Equal(got, want) {
			t.Fatalf("round %d: the checkout differs from the file", round)
		}
	}
	s.wantStored()
}
