//go:build linux

package wan

import (
	"bytes"
	"encoding/xml"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/test/testkit"
)

// interruptedRun returns the results of two power cuts and a reboot, read from a file that ends within a fourth event.
func interruptedRun(t *testing.T) *failoverResults {
	at := func(seconds int) time.Time { return time.Unix(int64(3600+seconds), 0) }
	var file bytes.Buffer
	w := &sampleWriter{to: &file}
	write := func(s failoverSample) {
		if err := w.write(s); err != nil {
			t.Fatal(err)
		}
	}
	const onelease, classic = false, true
	for _, r := range []struct {
		event       string
		classic     bool
		role        role
		start, wait int
		ok          bool
		machine     string
	}{
		{"t0.0", onelease, newRole, 0, 2, true, "b"},
		{"t0.0", onelease, idleRole, 10, 15, true, "b"},
		{"t0.0", onelease, idleRole, 20, 31, true, "b"},
		{"t0.0", onelease, idleRole, 30, 180, false, ""},
		{"t0.0", onelease, browsingRole, -80, 70, true, "b"}, // before the event
		{"t0.0", onelease, browsingRole, -1, 40, true, "b"},  // already loading
		{"t0.0", onelease, warmUpRole, 1, 100, true, "b"},
		{"t0.0", classic, idleRole, 5, 180, false, ""},
		{"t0.0", onelease, downloadRole, -50, 70, false, "a"},
		{"t0.0", onelease, downloadRole, -50, 140, true, "b"},
		{"t0.0", onelease, downloadRole, -50, 90, false, "c"},
		{"t0.0", onelease, downloadRole, -50, 10, false, "c"}, // broke before the event
		{"t0.0", onelease, downloadRole, -20, 30, false, ""},  // never began
		{"t0.0", classic, downloadRole, -50, 230, false, "a"},
		{"t1.0", onelease, newRole, 3, 4, true, "c"},
		{"t1.0", onelease, downloadRole, -50, 140, true, "c"},
		{"t1.0", classic, newRole, 3, 6, true, "c"},
		{"t0.1", onelease, idleRole, 99, 3, true, "b"},
		{"t0.1", onelease, idleRole, 100, 21, true, "b"},
		{"t1.1", onelease, newRole, 3, 180, false, ""},
	} {
		sample := requestSample{
			Event: r.event, Site: "site", SiteAddress: "ssssssssss", Classic: r.classic, Visitor: "visitor", Router: javaRouter,
			Role: r.role, Start: at(r.start), End: at(r.start + r.wait), OK: r.ok, Machine: r.machine,
		}
		if r.ok {
			sample.Address = "vvvvvvvvvv"
		}
		write(failoverSample{Request: &sample})
	}
	for _, r := range []requestSample{
		{Event: "t0.0", Machine: "a", OK: true, Pause: 8},
		{Event: "t0.0", Machine: "a", OK: true, Pause: 21},
		{Event: "t0.0", Machine: "a", Pause: 50},
		{Event: "t0.0", Machine: "a", Wrong: true},
		{Event: "t0.0", Machine: "a", Classic: true},
		{Event: "t0.0", Machine: "b", OK: true, Pause: 5},
		{Event: "t0.0"}, // never began
		{Event: "t1.0", Machine: "b", OK: true, Pause: 9},
	} {
		r.Role = fileRole
		r.Start, r.End = at(-30), at(60)
		write(failoverSample{Request: &r})
	}
	for _, e := range []eventSample{
		{Name: "t0.0", eventKind: eventKinds["cut-owner"], Victim: "a", Start: at(0), Off: at(0), Late: 0.03, Notified: 27},
		{Name: "t1.0", eventKind: eventKinds["cut-other"], Victim: "b", Start: at(0), Off: at(0)},
		{Name: "t0.1", eventKind: eventKinds["reboot-owner"], Victim: "c", Start: at(0), Off: at(100)},
	} {
		write(failoverSample{Event: &e})
	}
	file.WriteString(`{"event":{"name":"t1.1",`)

	path := filepath.Join(t.TempDir(), samplesFile)
	if err := os.WriteFile(path, file.Bytes(), 0o600); err != nil {
		t.Fatal(err)
	}
	return testkit.Must(readFailoverResults(path))
}

func TestFailoverTables(t *testing.T) {
	results := interruptedRun(t)
	tables := results.markdown()
	for _, want := range []string{
		"are left out: t1.1.",
		"| **all** | 5 / 2 | 15.0 / never | 40.0 / 50.0 | 40.0 / 50.0 | 20.0 / 50.0 | 1 / 1 |",
		"| range over the events | 1 to 4 / 1 to 1 | 4.0 to 23.0 / 6.0 to never | 0.0 to 50.0 / 0.0 to 100.0 |",
		"| idle, Java I2P | 3 / 1 | 31.0 / never | 66.7 / 100.0 | 66.7 / 100.0 | 33.3 / 100.0 | 1 / 1 |",
		"| idle, i2pd | - / - |",
		"| power cut of another machine | 1 / 1 | 4.0 / 6.0 |",
		"| *already loading; not part of all* | 1 / - | 40.0 / - |",
		"| during the stop | 1 / - | 3.0 / - |",
		"| after the stop | 1 / - | 21.0 / - |",
		"| power cut | 1 of 1 / 1 of 1 | 100 to 100 / 100 to 100 | 1 of 3 / 0 of 0 | 0 to 50 / - |",
		"| **power cut** (events: 2) | the lost machine | 3 / 0 | 1 / 1 | 1 / 0 | 9.0 / - | 21.0 / - |",
		"| cut-other (events: 1) | the lost machine | 1 / 0 | 0 / 0 | 0 / 0 | 9.0 / - | 9.0 / - |",
		"| cut-owner (events: 1) | a surviving machine | 1 / 0 | 0 / 0 | 0 / 0 | 5.0 / - | 5.0 / - |",
		"| 0 | 27 | 4 / 1 |",
		"| 3.00 **(too many)** |",
		"| t0.0 | site ssssssss | visitor vvvvvvvv | idle | none | 01:00:30 | 30 | **gave up** |",
	} {
		if !strings.Contains(tables, want) {
			t.Errorf("the tables lack %q:\n%s", want, tables)
		}
	}

	var traced []string
	for _, cells := range results.traceTable()[1:] {
		traced = append(traced, cells[len(cells)-2])
	}
	want := []string{"31 s, from b", "**gave up**", "40 s, from b", "**broke** on c", "**broke** on a", "**wrong bytes** after a start on a"}
	if !slices.Equal(traced, want) {
		t.Errorf("traced results = %q, want %q", traced, want)
	}
}

func TestHarmOfAnIsolation(t *testing.T) {
	start := time.Unix(3600, 0)
	event := eventResult{eventSample: eventSample{Name: "t0.0", eventKind: eventKinds["isolate-owner"], Victim: "a", Start: start, Off: start}}
	for _, r := range []struct {
		requestSample
		start, wait time.Duration
	}{
		{requestSample{Role: downloadRole, Router: javaRouter, Machine: "b"}, -50, 60},
		{requestSample{Role: downloadRole, Router: javaRouter, Machine: "c", OK: true}, -50, 185},
		{requestSample{Role: downloadRole, Router: javaRouter, Machine: "a"}, -50, 60}, // the victim's
		{requestSample{Role: downloadRole, Router: i2pdRouter, Machine: "b", OK: true}, -50, 185},
		{requestSample{Role: downloadRole, Router: i2pdRouter, Machine: "a", OK: true, Classic: true}, -50, 185},
		{requestSample{Role: fileRole, Router: i2pdRouter, Machine: "b", Wrong: true}, -40, 90},
		{requestSample{Role: fileRole, Router: javaRouter, Machine: "c", Classic: true}, -40, 90},
		{requestSample{Role: newRole, Router: i2pdRouter, OK: true}, 5, 60},
		{requestSample{Role: idleRole, Router: i2pdRouter, OK: true}, 5, 61},
		{requestSample{Role: browsingRole, Router: javaRouter}, -1, 180},
		{requestSample{Role: newRole, Router: javaRouter, OK: true, Classic: true}, 5, 3},
	} {
		r.Start = start.Add(r.start * time.Second)
		r.End = r.Start.Add(r.wait * time.Second)
		event.requests = append(event.requests, r.requestSample)
	}

	tables := (&failoverResults{events: []eventResult{event}}).markdown()
	for _, want := range []string{
		"| **all** | 1 of 3 / 0 of 1 | 1 of 1 / 1 of 1 | 2 of 3 / 0 of 1 |",
		"| i2pd | 0 of 1 / 0 of 1 | 1 of 1 / 0 of 0 | 1 of 2 / 0 of 0 |",
		"| Java I2P | 1 of 2 / 0 of 0 | 0 of 0 / 1 of 1 | 1 of 1 / 0 of 1 |",
		"### During and after an isolation (events: 1)",
	} {
		if !strings.Contains(tables, want) {
			t.Errorf("the tables lack %q:\n%s", want, tables)
		}
	}
}

func TestPartitionTables(t *testing.T) {
	start := time.Unix(3600, 0)
	event := eventResult{eventSample: eventSample{Name: "t0.0", eventKind: eventKinds["partition-alone"], Victim: "a", Start: start, Off: start}}
	for _, r := range []struct {
		requestSample
		start, wait time.Duration
	}{
		{requestSample{Role: browsingRole, Router: i2pdRouter, OK: true}, -20, 5}, // before the event
		{requestSample{Role: newRole, Router: i2pdRouter, OK: true}, 5, 30},
		{requestSample{Role: newRole, Router: i2pdRouter}, 100, 180},
		{requestSample{Role: idleRole, Router: i2pdRouter, OK: true}, 700, 31},
		{requestSample{Role: idleRole, Router: i2pdRouter, OK: true, Classic: true}, 700, 3},
		{requestSample{Role: browsingRole, Router: javaRouter, OK: true}, 721, 3},
		{requestSample{Role: downloadRole, Machine: "a", OK: true}, -50, 860},
		{requestSample{Role: downloadRole, Machine: "b"}, -50, 10}, // broke before the event
		{requestSample{Role: downloadRole, Machine: "b"}, -50, 230},
		{requestSample{Role: downloadRole}, 183, 30}, // never began
		{requestSample{Role: downloadRole, Machine: "a"}, 216, 510},
		{requestSample{Role: fileRole, Machine: "c", OK: true, Classic: true}, 680, 90},
	} {
		r.Start = start.Add(r.start * time.Second)
		r.End = r.Start.Add(r.wait * time.Second)
		event.requests = append(event.requests, r.requestSample)
	}

	tables := (&failoverResults{events: []eventResult{event}}).markdown()
	for _, want := range []string{
		"### Pages in the event partition-alone (events: 1)",
		"| during the partition | i2pd | 3 / 1 | 2 / 0 | 1 / 0 |",
		"| after the repair | i2pd | - / - |",
		"| after the repair | Java I2P | 1 / - | 0 / - | 0 / - |",
		"| feed | the owner's machine | 0 of 0 / 0 of 0 | 1 of 2 / 0 of 0 |",
		"| feed | another machine | 1 of 1 / 0 of 0 | 0 of 0 / 0 of 0 |",
		"| file | another machine | 0 of 0 / 0 of 0 | 0 of 0 / 0 of 1 |",
	} {
		if !strings.Contains(tables, want) {
			t.Errorf("the tables lack %q:\n%s", want, tables)
		}
	}
}

func TestFailoverPlot(t *testing.T) {
	var svg struct {
		Curves []struct {
			Points string `xml:"points,attr"`
		} `xml:"g>polyline"`
		Labels []string `xml:"g>text"`
	}
	if err := xml.Unmarshal([]byte(interruptedRun(t).plot()), &svg); err != nil || len(svg.Curves) != 3 {
		t.Fatalf("the plot has %d curves and the error %v, want 3 and none", len(svg.Curves), err)
	}
	// Half of the classic requests never end.
	if got := svg.Curves[0].Points; !strings.HasPrefix(got, "0.0,0.0 ") || !strings.HasSuffix(got, " 300.0,110.0") {
		t.Errorf("the classic curve = %q, want it to fall from the top left to half the height", got)
	}
	if want := "Onelease: 20.0 % over 60 s"; !slices.Contains(svg.Labels, want) {
		t.Errorf("labels = %q, want %q among them", svg.Labels, want)
	}
}
