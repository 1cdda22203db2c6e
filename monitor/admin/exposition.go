package admin

import (
	"bytes"
	"compress/gzip"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
)

// Diagnostics holds what only the commands serve. Importing package diagnostics sets it.
var Diagnostics struct {
	// Metrics writes the metrics of the process and the Go runtime, in Prometheus's text format.
	Metrics func(io.Writer) error
	// Profiles serves /debug/pprof/.
	Profiles http.Handler
}

func (o *Watcher) serveMetrics(w http.ResponseWriter, r *http.Request) {
	var text bytes.Buffer
	s, err := o.snapshot(r.Context())
	if err == nil && Diagnostics.Metrics != nil {
		err = Diagnostics.Metrics(&text)
	}
	if err == nil {
		err = writeSamples(&text, append(s.common(), s.samples...)) // s is shared, so do not append to s.samples
	}
	if err != nil {
		writeText(w, http.StatusInternalServerError, err.Error()+"\n")
		return
	}
	w.Header().Set("Content-Type", "text/plain; version=0.0.4; charset=utf-8")
	w.Header().Set("Vary", "Accept-Encoding")
	if !strings.Contains(r.Header.Get("Accept-Encoding"), "gzip") {
		w.Write(text.Bytes())
		return
	}
	w.Header().Set("Content-Encoding", "gzip")
	gz := gzip.NewWriter(w)
	_, _ = gz.Write(text.Bytes()) // fails if the client has gone
	_ = gz.Close()
}

// A family identifies a metric by its name and number of labels. The name alone is not enough,
// because a node with several frontends reports the frontend metrics with an additional label.
type family struct {
	name   string
	labels int
}

// families holds the metrics in Groups.
var families = func() map[family]Metric {
	all := map[family]Metric{}
	for _, g := range Groups {
		for _, m := range g.Metrics {
			all[family{m.Name, len(m.Labels)}] = m
		}
	}
	return all
}()

var (
	helpEscaper  = strings.NewReplacer(`\`, `\\`, "\n", `\n`)
	labelEscaper = strings.NewReplacer(`\`, `\\`, "\n", `\n`, `"`, `\"`)
)

// writeSamples writes samples in Prometheus's text format, version 0.0.4, sorted by name and labels.
// It fails for a sample that is repeated, or is not in the table.
func writeSamples(w *bytes.Buffer, samples []sample) error {
	metrics := map[string]Metric{}
	series := map[string]map[string]float64{}
	for _, s := range samples {
		m, ok := families[family{s.metric, len(s.labels)}]
		if !ok {
			return fmt.Errorf("the table has no metric %s with that number of labels", s.metric)
		}
		if series[m.Name] == nil {
			metrics[m.Name] = m
			series[m.Name] = map[string]float64{}
		}
		labels := s.formatLabels(m.Labels)
		if _, repeated := series[m.Name][labels]; repeated {
			return fmt.Errorf("metric %s%s was measured twice", m.Name, labels)
		}
		series[m.Name][labels] = s.value
	}
	for _, name := range slices.Sorted(maps.Keys(metrics)) {
		kind := "gauge"
		if metrics[name].Counter {
			kind = "counter"
		}
		fmt.Fprintf(w, "# HELP %s %s\n# TYPE %s %s\n", name, helpEscaper.Replace(metrics[name].Help), name, kind)
		for _, labels := range slices.Sorted(maps.Keys(series[name])) {
			fmt.Fprintf(w, "%s%s %s\n", name, labels, strconv.FormatFloat(series[name][labels], 'g', -1, 64))
		}
	}
	return nil
}

// formatLabels returns the sample's labels in braces, sorted by name, or "" if it has none.
func (s sample) formatLabels(names []string) string {
	var pairs []string
	add := func(name, value string) {
		pairs = append(pairs, name+`="`+labelEscaper.Replace(strings.ToValidUTF8(value, "?"))+`"`)
	}
	for i, name := range names {
		add(name, s.labels[i])
	}
	if s.site != "" {
		add(siteLabel, s.site)
	}
	if len(pairs) == 0 {
		return ""
	}
	slices.Sort(pairs)
	return "{" + strings.Join(pairs, ",") + "}"
}
