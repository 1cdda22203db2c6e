//go:build linux

package wan

import (
	"fmt"
	"strings"
)

// The plot's layout. Lengths are in pixels.
const (
	plotHeight              = 330
	graphWidth, graphHeight = 300, 220
	graphLeft, graphTop     = 56, 62 // within its half of the plot
	plotSeconds             = 120    // the end of the x axis
	labelledWait            = 60     // the wait, in seconds, whose share the legend gives
)

// plot draws the share of requests that are still waiting after each time as SVG, with a panel for power cuts and one for reboots.
func (r *failoverResults) plot() string {
	var svg strings.Builder
	svg.WriteString(svgHeader(plotHeight))
	svg.WriteString(`<text x="10" y="22" font-size="15" font-weight="bold">One of three machines goes away: requests still waiting for their page</text>` + "\n")
	for i, a := range []action{powerCut, reboot} {
		events := r.eventsWith(a)
		fmt.Fprintf(&svg, `<g transform="translate(%d %d)">`+"\n", i*chartWidth/2+graphLeft, graphTop)
		fmt.Fprintf(&svg, `<text y="-12" font-weight="bold">%s <tspan font-weight="normal">(%d events)</tspan></text>`+"\n", actionTitles[a], len(events))
		drawAxes(&svg)
		drawCurve(&svg, 0, "Classic multihoming", controlColour, waitsOf(events, isCounted, true))
		drawCurve(&svg, 1, "Onelease", oneleaseColour, waitsOf(events, isCounted, false))
		svg.WriteString("</g>\n")
	}
	return svg.String() + "</svg>\n"
}

func plotX(seconds float64) float64 { return graphWidth * seconds / plotSeconds }
func plotY(percent float64) float64 { return graphHeight * (1 - percent/100) }

func drawAxes(svg *strings.Builder) {
	for percent := 0.0; percent <= 100; percent += 25 {
		fmt.Fprintf(svg, `<path d="M0 %.0fh%d" stroke="#e1e4e8"/>`, plotY(percent), graphWidth)
		fmt.Fprintf(svg, `<text x="-8" y="%.0f" text-anchor="end">%.0f %%</text>`+"\n", plotY(percent)+4, percent)
	}
	for seconds := 0.0; seconds <= plotSeconds; seconds += 30 {
		fmt.Fprintf(svg, `<path d="M%.0f %dv5" stroke="%s"/>`, plotX(seconds), graphHeight, controlColour)
		fmt.Fprintf(svg, `<text x="%.0f" y="%d" text-anchor="middle">%.0f s</text>`+"\n", plotX(seconds), graphHeight+19, seconds)
	}
	fmt.Fprintf(svg, `<text x="%d" y="%d" text-anchor="middle">time since the request</text>`+"\n", graphWidth/2, graphHeight+38)
}

// drawCurve draws the curve of some waits, and their line of the legend.
func drawCurve(svg *strings.Builder, line int, title, colour string, waits waitList) {
	if len(waits) == 0 {
		return
	}
	var points []string
	for seconds := 0.0; seconds <= plotSeconds; seconds++ {
		points = append(points, fmt.Sprintf("%.1f,%.1f", plotX(seconds), plotY(waits.percentOver(seconds))))
	}
	fmt.Fprintf(svg, `<polyline points="%s" fill="none" stroke="%s" stroke-width="2.5" stroke-linejoin="round"/>`+"\n", strings.Join(points, " "), colour)
	share := waits.percentOver(labelledWait)
	fmt.Fprintf(svg, `<circle cx="%.1f" cy="%.1f" r="4" fill="%s"/>`, plotX(labelledWait), plotY(share), colour)
	fmt.Fprintf(svg, `<text x="%d" y="%d" text-anchor="end" fill="%s">%s: %.1f %% over %d s</text>`+"\n", graphWidth, (line+1)*rowHeight, colour, title, share, labelledWait)
}
