//go:build linux

package wan

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
)

// tracedWait is the wait in seconds above which the report lists a visitor of Onelease.
const tracedWait = 30

var actionTitles = map[action]string{
	powerCut:  "After a power cut",
	reboot:    "During and after a reboot",
	isolation: "During and after an isolation",
	noAction:  "Without an event",
}

// A waitColumn is a figure of some requests.
type waitColumn struct {
	title  string
	format string
	figure func(waitList) float64
}

var (
	requestsColumn = waitColumn{"requests", "%.0f", func(w waitList) float64 { return float64(len(w)) }}
	gaveUpColumn   = waitColumn{"gave up", "%.0f", func(w waitList) float64 { return float64(w.failed()) }}
	brokenColumn   = waitColumn{"broken, %", "%.0f", func(w waitList) float64 { return w.percentOver(never - 1) }}
	waitColumns    = []waitColumn{requestsColumn, {"median, s", "%.1f", waitList.median}, overColumn(15), overColumn(30), overColumn(60), gaveUpColumn}
)

func overColumn(seconds float64) waitColumn {
	return waitColumn{fmt.Sprintf("over %.0f s, %%", seconds), "%.1f", func(w waitList) float64 { return w.percentOver(seconds) }}
}

func (c waitColumn) text(figure float64) string {
	if figure == never {
		return "never"
	}
	return fmt.Sprintf(c.format, figure)
}

// cell returns the figure of all the events' selected requests together.
func (c waitColumn) cell(events []eventResult, selects selector) string {
	return sideBySide(func(classic bool) string {
		waits := waitsOf(events, selects, classic)
		if len(waits) == 0 {
			return "-"
		}
		return c.text(c.figure(waits))
	})
}

// rangeCell returns the lowest and the highest figure of a single event.
func (c waitColumn) rangeCell(events []eventResult, selects selector) string {
	return sideBySide(func(classic bool) string {
		figures := figuresByEvent(events, selects, classic, c.figure)
		if len(figures) == 0 {
			return "-"
		}
		return c.text(slices.Min(figures)) + " to " + c.text(slices.Max(figures))
	})
}

// brokenCell returns how many of the selected feeds or files broke.
func brokenCell(events []eventResult, selects selector) string {
	return sideBySide(func(classic bool) string {
		downloads := waitsOf(events, selects, classic)
		return fmt.Sprintf("%d of %d", downloads.failed(), len(downloads))
	})
}

func sideBySide(text func(classic bool) string) string { return text(false) + " / " + text(true) }

// markdown returns all tables.
func (r *failoverResults) markdown() string {
	var b strings.Builder
	b.WriteString("A cell with two parts has **Onelease / classic multihoming**.\n")
	if len(r.unfinished) > 0 {
		fmt.Fprintf(&b, "These events have not finished, and are left out: %s.\n", strings.Join(r.unfinished, ", "))
	}
	for _, a := range actions {
		if events := r.eventsWith(a); len(events) > 0 {
			writeTable(&b, fmt.Sprintf("%s (events: %d)", actionTitles[a], len(events)), waitTable(a, events))
		}
	}
	if events := r.eventsWith(isolation); len(events) > 0 {
		writeTable(&b, fmt.Sprintf("Harm of an isolated owner (events: %d)", len(events)), harmTable(events))
	}
	for _, name := range []string{"partition", "partition-alone"} {
		if events := r.eventsOf(eventKinds[name]); len(events) > 0 {
			writeTable(&b, fmt.Sprintf("Pages in the event %s (events: %d)", name, len(events)), partitionPageTable(events))
			writeTable(&b, fmt.Sprintf("Broken downloads in the event %s (events: %d)", name, len(events)), partitionDownloadTable(events))
		}
	}
	writeTable(&b, "Downloads of the file", r.fileTable())
	writeTable(&b, "Broken feeds", r.downloadTable())
	writeTable(&b, "Events", r.eventTable())
	writeTable(&b, fmt.Sprintf("Onelease's waits over %d s, its files that failed, and its feeds that broke on a surviving machine", tracedWait), r.traceTable())
	return b.String()
}

// writeTable writes a heading and a table whose first row has the titles.
func writeTable(b *strings.Builder, heading string, rows [][]string) {
	fmt.Fprintf(b, "\n### %s\n\n", heading)
	for i, cells := range rows {
		fmt.Fprintf(b, "| %s |\n", strings.Join(cells, " | "))
		if i == 0 {
			b.WriteString(strings.Repeat("|---", len(cells)) + "|\n")
		}
	}
}

func waitTable(a action, events []eventResult) (rows [][]string) {
	addRow := func(title string, cell func(waitColumn) string) {
		cells := []string{title}
		for _, c := range waitColumns {
			cells = append(cells, cell(c))
		}
		rows = append(rows, cells)
	}
	addPart := func(title string, isPart selector) {
		selects := func(e eventSample, r requestSample) bool { return isCounted(e, r) && isPart(e, r) }
		addRow(title, func(c waitColumn) string { return c.cell(events, selects) })
	}

	addRow("visitors", func(c waitColumn) string { return c.title })
	addRow("**all**", func(c waitColumn) string { return c.cell(events, isCounted) })
	addRow("range over the events", func(c waitColumn) string { return c.rangeCell(events, isCounted) })
	for _, role := range []role{browsingRole, idleRole, newRole} {
		for _, router := range []string{i2pdRouter, javaRouter} {
			addPart(fmt.Sprintf("%s, %s", role, router), func(_ eventSample, r requestSample) bool { return r.Role == role && r.Router == router })
		}
	}
	if a == noAction {
		return rows
	}
	addPart(string(a)+" of the owner", func(e eventSample, _ requestSample) bool { return e.OfOwner })
	if a != reboot {
		addPart("of those, while it leads", func(e eventSample, _ requestSample) bool { return e.OfLeader })
	}
	if a != isolation {
		addPart(string(a)+" of another machine", func(e eventSample, _ requestSample) bool { return !e.OfOwner })
	}
	if a == reboot {
		addPart("during the stop", func(e eventSample, r requestSample) bool { return r.Start.Before(e.Off) })
		addPart("after the stop", func(e eventSample, r requestSample) bool { return !r.Start.Before(e.Off) })
	}
	addRow("*already loading; not part of all*", func(c waitColumn) string { return c.cell(events, isInterruptedPage) })
	return rows
}

// harmTable counts what the trouble of one machine has cost the visitors of the others, by the visitors' routers.
func harmTable(events []eventResult) [][]string {
	rows := [][]string{{"visitors", "feeds of healthy machines that broke", "files of healthy machines that broke", "requests that waited over 60 s"}}
	addRow := func(title string, routers ...string) {
		only := func(selects selector) selector {
			return func(e eventSample, r requestSample) bool { return slices.Contains(routers, r.Router) && selects(e, r) }
		}
		late := sideBySide(func(classic bool) string {
			waits := waitsOf(events, only(isAffectedPage), classic)
			return fmt.Sprintf("%d of %d", waits.countOver(60), len(waits))
		})
		rows = append(rows, []string{title, brokenCell(events, only(isHealthyFeed)), brokenCell(events, only(isHealthyFile)), late})
	}

	addRow("**all**", i2pdRouter, javaRouter)
	addRow(i2pdRouter, i2pdRouter)
	addRow(javaRouter, javaRouter)
	return rows
}

// partitionPageTable counts the pages by when they were requested, and by the visitors' routers.
func partitionPageTable(events []eventResult) [][]string {
	rows := [][]string{{"requested", "visitors", "requests", "over 30 s", "gave up"}}
	lateColumn := waitColumn{format: "%.0f", figure: func(w waitList) float64 { return float64(w.countOver(30)) }}
	addRows := func(title string, isAfterRepair bool) {
		for _, router := range []string{i2pdRouter, javaRouter} {
			selects := func(e eventSample, r requestSample) bool {
				return isCounted(e, r) && r.Router == router && r.Start.After(e.repair()) == isAfterRepair
			}
			rows = append(rows, []string{title, router, requestsColumn.cell(events, selects), lateColumn.cell(events, selects), gaveUpColumn.cell(events, selects)})
		}
	}

	addRows("during the partition", false)
	addRows("after the repair", true)
	return rows
}

// partitionDownloadTable counts each download by when it ended. So one that was open at the repair counts for the repair only.
func partitionDownloadTable(events []eventResult) [][]string {
	rows := [][]string{{"download", "served by", "ended during the partition", "open at the repair"}}
	addRow := func(title string, kind role, machine string, isOwners bool) {
		cell := func(isOpenAtRepair bool) string {
			return brokenCell(events, func(e eventSample, r requestSample) bool {
				wasServed := r.Role == kind && r.Machine != "" && r.End.After(e.Start)
				return wasServed && (r.Machine == e.Victim) == isOwners && r.End.After(e.repair()) == isOpenAtRepair
			})
		}
		rows = append(rows, []string{title, machine, cell(false), cell(true)})
	}

	addRow("feed", downloadRole, "the owner's machine", true)
	addRow("feed", downloadRole, "another machine", false)
	addRow("file", fileRole, "the owner's machine", true)
	addRow("file", fileRole, "another machine", false)
	return rows
}

// fileTable has rows for each kind of event that the run had, and for all events with the same action.
func (r *failoverResults) fileTable() [][]string {
	rows := [][]string{{"event", "served by", "intact", "broken", "wrong", "median pause, s", "longest pause, s"}}
	addRows := func(title string, events []eventResult) {
		if len(events) == 0 {
			return
		}
		title = fmt.Sprintf("%s (events: %d)", title, len(events))
		if events[0].Action != noAction {
			rows = append(rows, append([]string{title, "the lost machine"}, fileCells(events, isVictimsFile)...))
		}
		rows = append(rows, append([]string{title, "a surviving machine"}, fileCells(events, isSurvivorsFile)...))
	}

	for _, a := range []action{powerCut, reboot, isolation} {
		addRows("**"+string(a)+"**", r.eventsWith(a))
		for _, name := range slices.Sorted(maps.Keys(eventKinds)) {
			if kind := eventKinds[name]; kind.Action == a {
				addRows(name, r.eventsOf(kind))
			}
		}
	}
	addRows("**"+string(noAction)+"**", r.eventsWith(noAction))
	return rows
}

// fileCells returns the figures of a row of fileTable.
func fileCells(events []eventResult, selects selector) []string {
	count := func(figure func(fileTally) int) string {
		return sideBySide(func(classic bool) string { return fmt.Sprint(figure(tallyFiles(events, selects, classic))) })
	}
	pause := func(figure func([]float64) float64) string {
		return sideBySide(func(classic bool) string {
			pauses := tallyFiles(events, selects, classic).pauses
			if len(pauses) == 0 {
				return "-"
			}
			return fmt.Sprintf("%.1f", figure(pauses))
		})
	}

	return []string{
		count(func(t fileTally) int { return len(t.pauses) }),
		count(func(t fileTally) int { return t.broken }),
		count(func(t fileTally) int { return t.wrong }),
		pause(medianOf),
		pause(slices.Max),
	}
}

func (r *failoverResults) downloadTable() [][]string {
	rows := [][]string{{"event", "on the lost machine", "range over the events, %", "on surviving machines", "range over the events, %"}}
	for _, a := range actions {
		events := r.eventsWith(a)
		rows = append(rows, []string{
			string(a),
			brokenCell(events, isVictimsDownload), brokenColumn.rangeCell(events, isVictimsDownload),
			brokenCell(events, isSurvivorsDownload), brokenColumn.rangeCell(events, isSurvivorsDownload),
		})
	}
	return rows
}

func (r *failoverResults) eventTable() [][]string {
	rows := [][]string{{
		"event", "what", "start, UTC", "leader", "owners", "stop, s", "idle visitors notified", "requests", "over 30 s, %", "over 60 s, %", "gave up",
		"feeds broken on survivors", "late packets, %", "load average",
	}}
	for _, e := range r.events {
		one := []eventResult{e}
		late := fmt.Sprintf("%.2f", 100*e.Late)
		if e.Late > maxLate {
			late += " **(too many)**"
		}
		rows = append(rows, []string{
			e.Name, e.title(), clockTime(e.Start), e.Leader, strings.Join(e.Owners, ", "), fmt.Sprintf("%.0f", e.stopSeconds()), fmt.Sprint(e.Notified),
			requestsColumn.cell(one, isCounted), overColumn(30).cell(one, isCounted), overColumn(60).cell(one, isCounted),
			gaveUpColumn.cell(one, isCounted), brokenCell(one, isSurvivorsDownload), late, fmt.Sprintf("%.1f", e.Load),
		})
	}
	return rows
}

// needsTrace selects Onelease's slow pages, and the downloads that should have survived.
func needsTrace(e eventSample, r requestSample) bool {
	switch {
	case r.Classic:
		return false
	case isSurvivorsDownload(e, r), isOpenFile(e, r):
		return !r.OK
	case isAffectedPage(e, r):
		return r.wait() > tracedWait
	}
	return false
}

func (r *failoverResults) traceTable() [][]string {
	rows := [][]string{{"event", "site", "visitor", "role", "previous page", "start, UTC", "after the event's start, s", "result", "failed attempts"}}
	for _, e := range r.events {
		for _, request := range e.requests {
			if !needsTrace(e.eventSample, request) {
				continue
			}
			rows = append(rows, []string{
				e.Name, fmt.Sprintf("%s %.8s", request.Site, request.SiteAddress), fmt.Sprintf("%s %.8s", request.Visitor, r.addresses[request.Visitor]),
				string(request.Role), describeLastPage(request), clockTime(request.Start), fmt.Sprintf("%.0f", request.Start.Sub(e.Start).Seconds()),
				describeResult(request), cmp.Or(strings.Join(request.Failures, "; "), "none"),
			})
		}
	}
	return rows
}

func describeLastPage(r requestSample) string {
	if r.LastPage.IsZero() {
		return "none"
	}
	return clockTime(r.LastPage) + " from " + r.LastMachine
}

func describeResult(r requestSample) string {
	switch {
	case r.OK:
		return fmt.Sprintf("%.0f s, from %s", r.wait(), r.Machine)
	case r.Wrong:
		return "**wrong bytes** after a start on " + r.Machine
	case r.Role == downloadRole, r.Role == fileRole:
		return "**broke** on " + r.Machine
	}
	return "**gave up**"
}

func clockTime(t time.Time) string { return t.UTC().Format(time.TimeOnly) }
