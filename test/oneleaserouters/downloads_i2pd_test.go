package oneleaserouters

import (
	"errors"
	"fmt"
	"net/http"
	"slices"
	"testing"
	"time"

	"github.com/onelease/onelease/test/i2pd"
	"github.com/onelease/onelease/test/programs"
	"github.com/onelease/onelease/test/testkit"
)

const (
	// protectedSize is well above the part of a download that must have arrived before another machine can continue it.
	protectedSize = 256 << 10
	// resumedSize exceeds what can still be on its way from a lost machine.
	resumedSize = 64 << 10
	// rangeStart lies within a packet, and within a block of any size.
	rangeStart = 100_003

	// The speed of a line for each service, in bytes per second. At waitingRate the downloads
	// outlast both losses even on a busy computer.
	ordinaryRate = 80_000
	waitingRate  = 30_000
	finalRate    = 2_000_000
)

// A machineLoss is a way in which a machine stops serving, and returns.
type machineLoss struct {
	name           string
	cause, restore func(*fileMachine)
	// isPlanned means that the machine passes its downloads on. Otherwise one that it has inherited is not repeated
	// again, since that may have caused the loss.
	isPlanned bool
}

var machineLosses = []machineLoss{
	{
		name:      "stop",
		isPlanned: true,
		cause: func(m *fileMachine) {
			m.up.Terminate(testkit.HangLimit)
			if err := m.up.ExitError(); err != nil {
				m.t.Errorf("the stop of %s ended with %v, want success, since it has passed its downloads on", m.name, err)
			}
		},
		restore: func(m *fileMachine) { m.startUp() },
	},
	{
		name:      "drain",
		isPlanned: true,
		cause:     func(m *fileMachine) { m.onelease("drain", m.name) },
		restore:   func(m *fileMachine) { m.onelease("undrain", m.name) },
	},
	{
		name:    "kill",
		cause:   func(m *fileMachine) { m.up.Kill() },
		restore: func(m *fileMachine) { m.startUp() },
	},
	{
		name:    "power cut",
		cause:   func(m *fileMachine) { m.powerOff() },
		restore: func(m *fileMachine) { m.powerOn() },
	},
	{
		name:    "hang",
		cause:   func(m *fileMachine) { testkit.Check(m.t, m.up.Stop()) },
		restore: func(m *fileMachine) { testkit.Check(m.t, m.up.Continue()) },
	},
}

// TestDownloadsContinue checks that downloads by visitors on i2pd and Java I2P arrive intact, each on its first
// connection, although their machine is lost. It does so for each service and each kind of loss, which hits first
// another machine and then the owner. The owner has inherited the first machine's downloads, so those meet two losses.
// They outlast two planned ones, and are reset at the second crash.
func TestDownloadsContinue(t *testing.T) {
	i2pd.Require(t)
	t.Parallel()
	for _, program := range filePrograms {
		t.Run(program.name, func(t *testing.T) {
			t.Parallel()
			s := newDownloadScene(t, program)
			for _, loss := range machineLosses {
				s.loseTwoMachines(loss)
			}
		})
	}
}

// A downloadScene is a cluster with files, and its visitors.
type downloadScene struct {
	*fileCluster
	services []fileService
	address  string // b32
	homes    []*home
	// turn varies the downloads that have a range, and the service of localFile.
	turn int
}

func newDownloadScene(t *testing.T, program fileProgram) *downloadScene {
	cfg := i2pd.Config{Version: i2pd.Newest, Routers: 8, Floodfills: 5}
	w := &testNetwork{t: t, program: programs.Build(t, "cmd/onelease"), net: i2pd.Start(t, cfg)}
	s := &downloadScene{fileCluster: w.startFileCluster(program), services: program.services}

	number := program.firstNumber + len(s.machines)
	s.homes = []*home{w.startI2pdHome(number), w.startJavaHome(number + 1)}
	s.awaitWhole()
	s.address = s.status().Destination
	return s
}

// loseTwoMachines lets a machine and then the owner suffer a loss during their downloads. It restores both.
func (s *downloadScene) loseTwoMachines(loss machineLoss) {
	owner := s.owner()
	other := s.others(owner)[0]
	othersVisitors, ownersVisitors := s.visitorsOf(other), s.visitorsOf(owner)

	s.limitLines(ordinaryRate)
	inherited, othersLocal := s.startDownloads(other, othersVisitors)
	own, ownersLocal := s.startDownloads(owner, ownersVisitors)
	all := slices.Concat(inherited, own)
	s.advance(slices.Concat(all, othersLocal, ownersLocal), protectedSize)

	s.lose(loss, other, inherited, othersLocal)
	loss.restore(other)
	s.advance(inherited, resumedSize)
	s.logPauses(loss.name+" of another machine", inherited)
	s.awaitWhole()
	if now := s.owner(); now != owner {
		s.t.Fatalf("owner after the %s of %s = %s, want still %s", loss.name, other.name, now.name, owner.name)
	}

	continued, reset := all, ownersLocal
	if !loss.isPlanned {
		continued, reset = own, slices.Concat(ownersLocal, inherited)
	}
	s.lose(loss, owner, continued, reset)
	loss.restore(owner)

	s.limitLines(finalRate)
	s.awaitIntact(continued)
	s.logPauses(loss.name+" of the owner", continued)
	s.awaitWhole()
}

// limitLines sets the speed of each home's line.
func (s *downloadScene) limitLines(rate int) {
	for _, h := range s.homes {
		s.limitLine(h, rate)
	}
}

func (s *downloadScene) limitLine(h *home, rate int) { h.limit(rate * len(s.services)) }

func (s *downloadScene) url(service fileService, file string) string {
	return fmt.Sprintf("http://%s:%d/%s", s.address, service.port, file)
}

// visitorsOf returns a visitor of the machine in each home.
func (s *downloadScene) visitorsOf(m *fileMachine) (visitors []*http.Client) {
	for _, h := range s.homes {
		visitors = append(visitors, h.visitorOf(m, s.url(s.services[0], "")))
	}
	return visitors
}

// startDownloads lets each of a machine's visitors download commonFile from each service, and localFile from one.
func (s *downloadScene) startDownloads(m *fileMachine, visitors []*http.Client) (common, local []*fileDownload) {
	s.turn++
	for i, h := range s.homes {
		start := func(service fileService, file string, content []byte, offset int) *fileDownload {
			name := fmt.Sprintf("%s from %s of %s, on %s", file, service.name, m.name, h.name)
			return h.startDownload(name, visitors[i], s.url(service, file), content, offset)
		}

		for j, service := range s.services {
			offset := rangeStart * ((s.turn + i + j) % 2)
			common = append(common, start(service, commonFile, commonContent(), offset))
		}
		service := s.services[(s.turn+i)%len(s.services)]
		local = append(local, start(service, localFile, m.localContent, 0))
	}
	return common, local
}

// lose causes the loss of a machine. It returns when the others have continued one list of downloads, and have reset the other.
func (s *downloadScene) lose(loss machineLoss, victim *fileMachine, continued, reset []*fileDownload) {
	s.t.Helper()
	survivors := s.others(victim)
	want := inheritancesOf(survivors)
	want.continued += len(continued)
	want.refused += len(reset)

	s.t.Logf("%s: %s of %s", time.Now().Format(time.TimeOnly), loss.name, victim.name)
	for _, d := range continued {
		d.takePause()
	}
	loss.cause(victim)

	var got inheritances
	s.await("the other machines inherit the downloads", slices.Concat(continued, reset), func() bool {
		time.Sleep(500 * time.Millisecond) // each attempt starts processes
		s.checkOpen(continued)
		got = inheritancesOf(survivors)
		return got.continued+got.refused >= want.continued+want.refused
	})
	if got != want {
		s.t.Errorf("metrics after the %s of %s = %+v, want %+v", loss.name, victim.name, got, want)
	}

	s.awaitEnd(reset)
	for _, d := range reset {
		if d.err == nil || errors.Is(d.err, errWrongBytes) {
			s.t.Errorf("%v; want a reset", d)
		}
	}
}

// checkOpen stops the test if a download has ended.
func (s *downloadScene) checkOpen(downloads []*fileDownload) {
	s.t.Helper()
	if i := slices.IndexFunc(downloads, (*fileDownload).hasEnded); i >= 0 {
		s.t.Fatalf("%v; want it open", downloads[i])
	}
}

// advance waits until each download has received size further bytes. It slows each home's line as soon as
// the downloads there have done so, lest they finish while those of the other home lag.
func (s *downloadScene) advance(downloads []*fileDownload, size int) {
	s.t.Helper()
	goals := map[*fileDownload]int{}
	for _, d := range downloads {
		goals[d] = d.progress() + size
	}

	s.await(fmt.Sprintf("each download receives %d further bytes", size), downloads, func() bool {
		s.checkOpen(downloads)
		lagging := map[*home]bool{}
		for d, goal := range goals {
			if d.progress() < goal {
				lagging[d.home] = true
			}
		}

		for _, h := range s.homes {
			if !lagging[h] {
				s.limitLine(h, waitingRate)
			}
		}
		return len(lagging) == 0
	})
}

func (s *downloadScene) awaitEnd(downloads []*fileDownload) {
	s.t.Helper()
	isOpen := func(d *fileDownload) bool { return !d.hasEnded() }
	s.await("the downloads end", downloads, func() bool { return !slices.ContainsFunc(downloads, isOpen) })
}

func (s *downloadScene) awaitIntact(downloads []*fileDownload) {
	s.t.Helper()
	s.awaitEnd(downloads)
	for _, d := range downloads {
		if d.err != nil {
			s.t.Errorf("%v; want it intact", d)
		}
	}
}

// await waits until isDone. If the test stops instead, it logs the state of the downloads.
func (s *downloadScene) await(what string, downloads []*fileDownload, isDone func() bool) {
	s.t.Helper()
	succeeded := false
	defer func() {
		if succeeded {
			return
		}
		for _, d := range downloads {
			s.t.Log(d)
		}
	}()

	testkit.Within(s.t, testkit.HangLimit, what, isDone)
	succeeded = true
}

func (s *downloadScene) logPauses(event string, downloads []*fileDownload) {
	s.t.Helper()
	var pauses []time.Duration
	for _, d := range downloads {
		pauses = append(pauses, d.takePause().Round(time.Second/10))
	}

	median := slices.Sorted(slices.Values(pauses))[len(pauses)/2]
	s.t.Logf("%s: %d downloads paused for a median of %v: %v", event, len(downloads), median, pauses)
}
