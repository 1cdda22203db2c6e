package linequeue

import (
	"encoding/binary"
	"math/rand/v2"
	"testing"
	"time"
)

const (
	step  = 500 * time.Millisecond
	usual = 40 * time.Millisecond
	late  = usual + 200*time.Millisecond
	// modemQueue is the round trip while another program uploads.
	modemQueue = usual + 600*time.Millisecond
)

// A phase is a time with steady conditions.
type phase struct {
	seconds          int
	pages, downloads int             // kB/s
	roundTrips       []time.Duration // by machine
	jitter           time.Duration
}

type clockedDetector struct {
	Detector
	now time.Time
}

func (d *clockedDetector) send(sequence uint32, kBPerSecond int) {
	packet := make([]byte, 500)
	binary.BigEndian.PutUint32(packet[8:], sequence)
	for range kBPerSecond {
		d.Sent(packet)
	}
}

// run returns the first and the last time within p at which the line was full, or zeros.
func (d *clockedDetector) run(p phase) (first, last time.Duration) {
	random := rand.New(rand.NewPCG(1, 2))
	for elapsed := step; elapsed.Seconds() <= float64(p.seconds); elapsed += step {
		d.send(1, p.pages)
		d.send(1000, p.downloads)
		roundTrips := map[string]time.Duration{"owner": time.Millisecond}
		for i, roundTrip := range p.roundTrips {
			roundTrips[string(rune('a'+i))] = roundTrip + time.Duration(random.Float64()*float64(p.jitter))
		}
		d.now = d.now.Add(step)
		d.Update(d.now, roundTrips)

		if d.IsFull() && first == 0 {
			first = elapsed
		}
		if d.IsFull() {
			last = elapsed
		}
	}
	return first, last
}

func both(roundTrip time.Duration) []time.Duration { return []time.Duration{roundTrip, roundTrip} }

var (
	idle  = phase{seconds: 60, roundTrips: both(usual)}
	calm  = phase{seconds: 60, pages: 50, roundTrips: both(usual)}
	crowd = phase{seconds: 20, pages: 150, roundTrips: both(late)}
)

func TestCrowdFillsTheLine(t *testing.T) {
	var d clockedDetector
	d.run(calm)
	for range 100 {
		if first, last := d.run(crowd); first == 0 || first > 2*time.Second || last != 20*time.Second {
			t.Fatalf("the line was full from %v to %v, want from 2s at most to 20s", first, last)
		}
		if first, _ := d.run(phase{seconds: 3, pages: 150, roundTrips: both(usual)}); first != 0 {
			t.Fatal("the line is full although its queue has gone")
		}
	}
}

func TestLineIsNotFull(t *testing.T) {
	for name, phases := range map[string][]phase{
		"longer routes":                 {calm, {seconds: 600, pages: 50, roundTrips: both(late)}},
		"jitter":                        {calm, {seconds: 600, pages: 50, roundTrips: both(usual), jitter: time.Second}},
		"downloads":                     {calm, {seconds: 600, pages: 100, downloads: 200, roundTrips: both(late)}},
		"a crowd that fits":             {calm, {seconds: 600, pages: 500, roundTrips: both(usual)}},
		"a short queue":                 {calm, {seconds: 1, pages: 150, roundTrips: both(late)}, calm},
		"one slow machine":              {calm, {seconds: 600, pages: 150, roundTrips: []time.Duration{usual, time.Second}}},
		"one other machine":             {calm, {seconds: 600, pages: 150, roundTrips: []time.Duration{late}}},
		"a new owner":                   {crowd},
		"a small site behind an upload": {idle, {seconds: 600, pages: 20, roundTrips: both(modemQueue)}},
		"a private link":                {{seconds: 60, pages: 50, roundTrips: both(time.Millisecond)}, crowd},
	} {
		var d clockedDetector
		for i, p := range phases {
			if first, last := d.run(p); first != 0 {
				t.Errorf("%s: the line was full from %v to %v of phase %d, want never", name, first, last, i)
			}
		}
	}
}

// TestFalseAlarmEnds lengthens the routes just as the traffic grows.
func TestFalseAlarmEnds(t *testing.T) {
	var d clockedDetector
	d.run(calm)
	if first, last := d.run(phase{seconds: 600, pages: 150, roundTrips: both(late)}); first == 0 || last > time.Minute {
		t.Errorf("the line was full from %v to %v, want an alarm that ends within a minute", first, last)
	}
	if first, _ := d.run(phase{seconds: 10, pages: 450, roundTrips: both(2 * late)}); first == 0 {
		t.Error("a crowd on the longer routes does not fill the line")
	}
}

// TestFalseAlarmEndsDuringUpload begins an upload just as the traffic grows.
func TestFalseAlarmEndsDuringUpload(t *testing.T) {
	var d clockedDetector
	d.run(calm)
	if first, last := d.run(phase{seconds: 600, pages: 150, roundTrips: both(modemQueue)}); first == 0 || last > time.Minute {
		t.Errorf("the line was full from %v to %v, want an alarm that ends within a minute", first, last)
	}
}

func TestOldRateIsForgotten(t *testing.T) {
	var d clockedDetector
	d.run(phase{seconds: 60, pages: 500, roundTrips: both(usual)})
	for range 60 {
		d.run(calm)
	}
	if first, _ := d.run(crowd); first == 0 {
		t.Error("a crowd does not fill a line that was faster an hour ago")
	}
}

// TestQueueOutlastsItsExcess has refusals that stop the pages while the queue is still long.
func TestQueueOutlastsItsExcess(t *testing.T) {
	var d clockedDetector
	d.run(calm)
	d.run(crowd)
	if _, last := d.run(phase{seconds: 600, roundTrips: both(late)}); last < crowdMemory || last > crowdMemory+maxExcess {
		t.Errorf("the line was full until %v after the last page, want a little over %v", last, crowdMemory)
	}
}

// TestAdmittedPagesKeepTheAlarm has a slow line, on which refusals leave fewer pages than could begin an alarm.
func TestAdmittedPagesKeepTheAlarm(t *testing.T) {
	var d clockedDetector
	d.run(idle)
	d.run(crowd)
	if _, last := d.run(phase{seconds: 300, pages: 15, roundTrips: both(2 * time.Second)}); last != 300*time.Second {
		t.Errorf("the line was full until %v, want all five minutes", last)
	}
}

func TestLongQueueLastsWithItsCrowd(t *testing.T) {
	var d clockedDetector
	d.run(calm)
	if _, last := d.run(phase{seconds: 300, pages: 150, roundTrips: both(2 * time.Second)}); last != 300*time.Second {
		t.Errorf("the line was full until %v, want all five minutes", last)
	}
	if _, last := d.run(phase{seconds: 300, roundTrips: both(2 * time.Second)}); last > time.Minute {
		t.Errorf("the line was full until %v after the last page, want a minute at most", last)
	}
}

// BenchmarkPacket measures what a Detector adds to one outgoing and one incoming packet.
func BenchmarkPacket(b *testing.B) {
	var d Detector
	packet := make([]byte, 1800)
	for b.Loop() {
		d.Sent(packet)
		d.IsFull()
	}
}

func TestBusyProcessorHidesNoQueue(t *testing.T) {
	const busy = 20 * time.Millisecond
	var d clockedDetector
	d.run(phase{seconds: 1, roundTrips: append(both(usual), time.Millisecond)})
	d.run(phase{seconds: 60, pages: 50, roundTrips: append(both(usual), busy)})
	if first, _ := d.run(phase{seconds: 10, pages: 150, roundTrips: append(both(late), busy)}); first == 0 {
		t.Error("the line is not full, because a near machine has passed for a distant one")
	}
}
