//go:build linux

package wan

import (
	"context"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/monitor/admin"
)

const (
	statusInterval = 3 * time.Second
	// statusesPerSample spaces the samples of resources.
	statusesPerSample = 10
	// fillTime is how long a healthy site's tables fill up, until its first tunnels and sessions have expired.
	fillTime = 12 * time.Minute
	// minSamples covers two periods of ten minutes, in which most of a site's state is replaced.
	minSamples = int(20 * time.Minute / (statusesPerSample * statusInterval))
)

// resourceSlack is the growth that does not count, by metric. fileSlack is the same for a file, in bytes: Raft's
// database doubles from 128 kB when it needs one more page.
var resourceSlack = map[string]float64{"go_goroutines": 10, "process_open_fds": 5, "process_resident_memory_bytes": 2e6}

const fileSlack = 256 << 10

// A machineWatch follows a healthy machine's checks, warnings and resources.
type machineWatch struct {
	*node
	network   *testNetwork
	alarms    map[string]string    // the first text of each failed check and warning
	resources map[string][]float64 // by metric, or by entry of the state directory
	statuses  int
}

func (m *machineWatch) path(name string) string {
	return filepath.Join(m.network.dir, m.String(), name)
}

// run watches the machine between two times.
func (m *machineWatch) run(ctx context.Context, from, until time.Time) {
	m.alarms, m.resources = map[string]string{}, map[string][]float64{}
	sleep(ctx, time.Until(from))
	before, _ := os.ReadFile(m.path("log")) // the second read reports an error
	for ; time.Until(until) > 3*statusInterval && sleep(ctx, statusInterval); m.statuses++ {
		m.readStatus()
		if m.statuses%statusesPerSample == 0 && time.Since(from) > fillTime {
			m.sample()
		}
	}

	log, err := os.ReadFile(m.path("log"))
	if err != nil {
		m.alarm("log", err.Error())
		return
	}
	for _, line := range regexp.MustCompile(`level=(?:WARN|ERROR) msg=("[^"]*"|\S+).*`).FindAllSubmatch(log[len(before):], -1) {
		m.alarm(string(line[1]), string(line[0]))
	}
}

func (m *machineWatch) alarm(name, text string) {
	m.network.events.Printf("%s: alarm: %s", m, text)
	if m.alarms[name] == "" {
		m.alarms[name] = text
	}
}

func (m *machineWatch) readStatus() {
	ctx, cancel := context.WithTimeout(m.network.tb.Context(), pageTimeout)
	defer cancel()
	client := admin.Client{Addr: admin.Unix + m.path("state/control.sock")}
	report, err := client.Report(ctx)
	if err != nil {
		m.alarm("status", err.Error())
	}
	for _, check := range report.Checks {
		if !check.OK {
			m.alarm(check.Name, check.String())
		}
	}
}

func (m *machineWatch) sample() {
	metrics, err := m.network.scrape(m.node)
	if err != nil {
		m.alarm("metrics", err.Error())
		return
	}
	values := map[string]float64{}
	for line := range strings.Lines(metrics) {
		name, value, _ := strings.Cut(strings.TrimSpace(line), " ")
		if _, watched := resourceSlack[name]; watched {
			values[name], _ = strconv.ParseFloat(value, 64)
		}
	}
	if len(values) != len(resourceSlack) {
		m.alarm("metrics", fmt.Sprintf("the metrics have only %v", values))
	}

	// Files are renamed and removed during the walk.
	_ = fs.WalkDir(os.DirFS(m.path("state")), ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return nil
		}
		if info, err := entry.Info(); err == nil {
			top, _, _ := strings.Cut(name, "/")
			values[top] += float64(info.Size())
		}
		return nil
	})
	for name, value := range values {
		m.resources[name] = append(m.resources[name], value)
	}
}

// growth returns the highest of the first third of the samples, and the median of the last third. A resource
// that is freed periodically does not grow by that measure.
func growth(samples []float64) (early, late float64) {
	third := max(1, len(samples)/3)
	return slices.Max(samples[:third]), quantile(slices.Sorted(slices.Values(samples[len(samples)-third:])), 0.5)
}

func grows(name string, samples []float64) bool {
	slack, isMetric := resourceSlack[name]
	if !isMetric {
		slack = fileSlack
	}
	early, late := growth(samples)
	return len(samples) >= minSamples && late > 1.2*early+slack
}

func (m *machineWatch) summary() string {
	text := fmt.Sprintf("%s: %d statuses", m, m.statuses)
	for _, name := range slices.Sorted(maps.Keys(m.resources)) {
		early, late := growth(m.resources[name])
		if _, isMetric := resourceSlack[name]; isMetric || late > 16*kB {
			text += fmt.Sprintf("; %s at most %.0f early, %.0f late", name, early, late)
		}
	}
	return text
}

func (m *machineWatch) problems() (all []string) {
	for _, text := range slices.Sorted(maps.Values(m.alarms)) {
		all = append(all, fmt.Sprintf("%s was healthy, but reported: %s", m, text))
	}
	for _, name := range slices.Sorted(maps.Keys(m.resources)) {
		if grows(name, m.resources[name]) {
			all = append(all, fmt.Sprintf("%s: %s grows: %.0f", m, name, m.resources[name]))
		}
	}
	return all
}

func TestGrowth(t *testing.T) {
	const perSample = 27 * kB // the growth of a log of sessions without compaction
	var steady, sawtooth []float64
	for i := range 60 {
		steady, sawtooth = append(steady, float64((30+i)*perSample)), append(sawtooth, float64(i%20*perSample))
	}
	if !grows("sessions", steady) || grows("sessions", sawtooth) {
		t.Errorf("grows = %v for steady growth and %v for a sawtooth, want true and false", grows("sessions", steady), grows("sessions", sawtooth))
	}
}
