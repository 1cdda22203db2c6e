//go:build linux

package wan

import (
	"cmp"
	"encoding/xml"
	"fmt"
	"slices"
	"strings"
	"testing"
)

// totals holds the samples of all runs in one profile.
type totals struct {
	sites   []*site
	results []samples // by site
}

func (t *totals) add(sites []*site, results []samples) {
	for i, s := range sites {
		at := slices.IndexFunc(t.sites, func(known *site) bool { return known.name == s.name })
		if at < 0 {
			at = len(t.sites)
			t.sites = append(t.sites, s)
			t.results = append(t.results, samples{})
		}
		for kind, values := range results[i].values {
			t.results[at].add(kind, values...)
		}
	}
}

var siteTitles = map[string]string{
	"i2pd":      "i2pd server tunnel",
	"i2pd-gzip": "server tunnel with gzip",
	"machine":   "Onelease, one machine",
	"edge":      "Onelease behind edges",
	"cluster":   "Onelease cluster",
}

// The chart's layout, in pixels.
const (
	chartWidth = 760
	labelWidth = 170
	longestBar = 400
	rowHeight  = 22
)

const oneleaseColour, controlColour = "#1f6feb", "#80868b"

// svgHeader begins a chart. Its background is white, so that it is legible on a dark page too.
func svgHeader(height int) string {
	return fmt.Sprintf(`<svg xmlns="http://www.w3.org/2000/svg" width="%d" height="%d" font-family="sans-serif" font-size="13">`+"\n", chartWidth, height) +
		`<rect width="100%" height="100%" fill="white"/>` + "\n"
}

// chart draws the times of complete pages with an empty cache as SVG, with a panel for each kind of visitor.
// A bar reaches the 95th percentile, and its dark part the median.
func (t *totals) chart() string {
	routers := []string{i2pdRouter, javaRouter}
	slowest := 0.0
	for _, router := range routers {
		for i := range t.sites {
			if seconds := quantile(t.results[i].sorted(emptyCacheOf(router)), 0.95); seconds > slowest {
				slowest = seconds
			}
		}
	}

	panelHeight := (len(t.sites) + 2) * rowHeight
	var svg strings.Builder
	svg.WriteString(svgHeader(2 * panelHeight))
	for n, router := range routers {
		fmt.Fprintf(&svg, `<g transform="translate(%d %d)">`+"\n", labelWidth, n*panelHeight+rowHeight)
		fmt.Fprintf(&svg, `<text x="%d" font-weight="bold">Visitors on %s: median and 95th percentile of complete pages</text>`+"\n", 10-labelWidth, router)
		for i, s := range t.sites {
			if times := t.results[i].sorted(emptyCacheOf(router)); len(times) > 0 {
				_, all := t.results[i].successCount(emptyCacheOf(router))
				svg.WriteString(bar(s, (i+1)*rowHeight, longestBar/slowest, times, all))
			}
		}
		svg.WriteString("</g>\n")
	}
	return svg.String() + "</svg>\n"
}

// bar draws the sorted times of a site's complete pages. The scale is in pixels per second.
func bar(s *site, y int, scale float64, times []float64, requested int) string {
	colour := oneleaseColour
	if s.control {
		colour = controlColour
	}
	median, high := quantile(times, 0.5), quantile(times, 0.95)
	return fmt.Sprintf(`<text x="-8" y="%d" text-anchor="end">%s</text>`, y, cmp.Or(siteTitles[s.name], s.name)) +
		fmt.Sprintf(`<rect y="%d" width="%.0f" height="16" fill="%s" fill-opacity="0.3"/>`, y-13, scale*high, colour) +
		fmt.Sprintf(`<rect y="%d" width="%.0f" height="16" fill="%s"/>`, y-13, scale*median, colour) +
		fmt.Sprintf(`<text x="%.0f" y="%d">%.0f s, %.0f s; %d of %d failed</text>`+"\n", scale*high+6, y, median, high, requested-len(times), requested)
}

func TestChartShowsAllRuns(t *testing.T) {
	var sum totals
	page := emptyCacheOf(i2pdRouter)
	for _, seconds := range []float64{4, 6, 14} {
		results := make([]samples, 2)
		results[0].add(page, 20)
		results[1].add(page, seconds)
		sum.add([]*site{{name: "i2pd"}, {name: "edge"}}, results)
	}
	sum.results[1].add(failedKind(page), 90)

	type rect struct {
		Width int `xml:"width,attr"`
	}
	var svg struct {
		Bars   []rect   `xml:"g>rect"`
		Labels []string `xml:"g>text"`
	}
	err := xml.Unmarshal([]byte(sum.chart()), &svg)
	if want := []rect{{longestBar}, {longestBar}, {longestBar * 10 / 20}, {longestBar * 6 / 20}}; err != nil || !slices.Equal(svg.Bars, want) {
		t.Errorf("bars = %v, %v; want %v", svg.Bars, err, want)
	}
	if want := "6 s, 10 s; 1 of 4 failed"; !slices.Contains(svg.Labels, want) {
		t.Errorf("labels = %q, want %q among them", svg.Labels, want)
	}
}
