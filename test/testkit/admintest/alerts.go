package admintest

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/test/testkit"
)

const scrapeInterval = 5 * time.Second

// Targets are the processes that Prometheus scrapes, by instance. Each returns the lines of its /metrics.
type Targets map[string]func() []string

// A Recording holds scraped metrics, so that Prometheus's promtool can evaluate docs/alerts.yml on them.
type Recording struct {
	scrapes []map[string]string // the values by series
}

// Record scrapes the targets for the given time, which is meant to be virtual. Times in the metrics become
// relative to the first scrape, since promtool's clock starts at 0.
func Record(targets Targets, duration time.Duration) *Recording {
	r := new(Recording)
	start := time.Now()
	for at := time.Duration(0); at <= duration; at += scrapeInterval {
		time.Sleep(time.Until(start.Add(at)))
		values := map[string]string{}
		for instance, scrape := range targets {
			for _, line := range append(scrape(), "up 1") {
				series, value := parseSample(line, instance, start)
				values[series] = value
			}
		}
		r.scrapes = append(r.scrapes, values)
	}
	return r
}

// parseSample splits a line of /metrics, and adds the labels of its target.
func parseSample(line, instance string, start time.Time) (series, value string) {
	space := strings.LastIndexByte(line, ' ')
	name, labels, _ := strings.Cut(strings.TrimSuffix(line[:space], "}"), "{")
	value = line[space+1:]
	if strings.HasSuffix(name, "_timestamp_seconds") {
		seconds := testkit.Must(strconv.ParseFloat(value, 64))
		value = fmt.Sprint(int64(seconds) - start.Unix())
	}
	return fmt.Sprintf(`%s{job="onelease",instance=%q,%s}`, name, instance, labels), value
}

// ExpectSilence fails the test if any alert is pending or firing at any time. It must not run in virtual time.
func (r *Recording) ExpectSilence(t *testing.T) {
	t.Helper()
	r.expectEmpty(t, "count_over_time(ALERTS[1d])")
}

// ExpectNever is like ExpectSilence, for one alert.
func (r *Recording) ExpectNever(t *testing.T, alert string) {
	t.Helper()
	r.expectEmpty(t, fmt.Sprintf("count_over_time(ALERTS{alertname=%q}[1d])", alert))
}

// ExpectFiring fails the test unless all of the alerts fire at the end. It must not run in virtual time.
func (r *Recording) ExpectFiring(t *testing.T, alerts ...string) {
	t.Helper()
	var missing []string
	for _, alert := range alerts {
		missing = append(missing, fmt.Sprintf(`absent(ALERTS{alertname=%q,alertstate="firing"})`, alert))
	}
	r.expectEmpty(t, missing...)
}

// expectEmpty evaluates the rules, and fails the test if a query has a result at the end.
func (r *Recording) expectEmpty(t *testing.T, queries ...string) {
	t.Helper()
	if r == nil {
		t.Fatal("no metrics were recorded")
	}
	type object = map[string]any
	rules := findRules(t)
	end := time.Duration(len(r.scrapes)-1) * scrapeInterval

	var checks []object
	for _, query := range queries {
		checks = append(checks, object{"expr": query, "eval_time": end.String()})
	}
	var inputs []object
	for _, series := range r.seriesIn(string(testkit.Must(os.ReadFile(rules)))) {
		inputs = append(inputs, object{"series": series, "values": r.valuesOf(series)})
	}
	file := testkit.Must(json.Marshal(object{ // JSON is valid YAML
		"rule_files":          []string{rules},
		"evaluation_interval": scrapeInterval.String(),
		"tests":               []object{{"interval": scrapeInterval.String(), "input_series": inputs, "promql_expr_test": checks}},
	}))

	path := testkit.TempFile(t, "test.yml", string(file), 0o600)
	if output, err := exec.Command("promtool", "test", "rules", path).CombinedOutput(); err != nil {
		t.Errorf("promtool, of Debian's package prometheus: %v\n%s", err, output)
	}
}

// findRules returns the path of docs/alerts.yml.
func findRules(t *testing.T) string {
	for dir := testkit.Must(os.Getwd()); dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		path := filepath.Join(dir, "docs/alerts.yml")
		if _, err := os.Stat(path); err == nil {
			return path
		}
	}
	t.Fatal("no directory above the test's has docs/alerts.yml")
	return ""
}

var word = regexp.MustCompile(`\w+`)

// seriesIn returns the recorded series whose metrics the rules name. The others would only slow promtool down.
func (r *Recording) seriesIn(rules string) (all []string) {
	words := word.FindAllString(rules, -1)
	seen := map[string]bool{}
	for _, values := range r.scrapes {
		for series := range values {
			if !seen[series] && slices.Contains(words, word.FindString(series)) {
				all = append(all, series)
			}
			seen[series] = true
		}
	}
	return all
}

// valuesOf returns the values of a series in promtool's notation.
func (r *Recording) valuesOf(series string) string {
	var all []string
	for _, values := range r.scrapes {
		value, isPresent := values[series]
		if !isPresent {
			value = "stale"
		}
		all = append(all, value)
	}
	return strings.Join(all, " ")
}
