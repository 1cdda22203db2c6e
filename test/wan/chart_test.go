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

// median returns the median time of site i's pages, including those that failed. It is NaN if there were none.
func (t *totals) median(i int, kind string) float64 {
	all := slices.Concat(t.results[i].sorted(kind), t.results[i].sorted(failedKind(kind)))
	slices.Sort(all)
	return quantile(all, 0.5)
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
	panelWidth = 430
	labelWidth = 170
	longestBar = 200
	rowHeight  = 22
)

// chart draws the median time of a whole page as SVG, with a panel for each kind of visitor and cache.
func (t *totals) chart() string {
	kinds := []string{emptyCacheOf(i2pdRouter), emptyCacheOf(javaRouter), warmCacheOf(i2pdRouter), warmCacheOf(javaRouter)}
	slowest := 0.0
	for _, kind := range kinds {
		for i := range t.sites {
			if seconds := t.median(i, kind); seconds > slowest {
				slowest = seconds
			}
		}
	}

	panelHeight := (len(t.sites) + 2) * rowHeight
	var svg strings.Builder
	fmt.Fprintf(&svg, `<svg xmlns="http://www.w3.org/2000/svg" width="%d" height="%d" font-family="sans-serif" font-size="13">`+"\n", 2*panelWidth, 2*panelHeight)
	svg.WriteString(`<rect width="100%" height="100%" fill="white"/>` + "\n")
	for n, kind := range kinds {
		fmt.Fprintf(&svg, `<g transform="translate(%d %d)">`+"\n", n%2*panelWidth+labelWidth, n/2*panelHeight+rowHeight)
		fmt.Fprintf(&svg, `<text x="%d" font-weight="bold">%s visitor</text>`+"\n", 10-labelWidth, kind)
		for i, s := range t.sites {
			if seconds := t.median(i, kind); seconds > 0 {
				svg.WriteString(bar(s, (i+1)*rowHeight, longestBar*seconds/slowest, seconds))
			}
		}
		svg.WriteString("</g>\n")
	}
	return svg.String() + "</svg>\n"
}

func bar(s *site, y int, width, seconds float64) string {
	colour := "#1f6feb"
	if s.control {
		colour = "#9aa0a6"
	}
	return fmt.Sprintf(`<text x="-8" y="%d" text-anchor="end">%s</text>`, y, cmp.Or(siteTitles[s.name], s.name)) +
		fmt.Sprintf(`<rect y="%d" width="%.0f" height="16" fill="%s"/>`, y-13, width, colour) +
		fmt.Sprintf(`<text x="%.0f" y="%d">%.1f s</text>`+"\n", width+6, y, seconds)
}

func TestChartShowsTheMedianOfAllRuns(t *testing.T) {
	var sum totals
	page := emptyCacheOf(i2pdRouter)
	for _, seconds := range []float64{4, 6} {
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
		Bars []rect `xml:"g>rect"`
	}
	err := xml.Unmarshal([]byte(sum.chart()), &svg)
	if want := []rect{{longestBar}, {longestBar * 6 / 20}}; err != nil || !slices.Equal(svg.Bars, want) {
		t.Errorf("bars = %v, %v; want %v", svg.Bars, err, want)
	}
}
