//go:build linux

package wan

import "slices"

// This file has the arithmetic of the failover report.

// A selector chooses among the requests of an event.
type selector func(eventSample, requestSample) bool

// isCounted selects the pages that were requested from the event's start on. The headline figures are about these.
func isCounted(e eventSample, r requestSample) bool { return isPage(r) && !r.Start.Before(e.Start) }

// isInterruptedPage selects the pages that were loading at the event's start.
func isInterruptedPage(e eventSample, r requestSample) bool { return isPage(r) && wasOpen(e, r) }

// isAffectedPage selects both kinds.
func isAffectedPage(e eventSample, r requestSample) bool {
	return isCounted(e, r) || isInterruptedPage(e, r)
}

func isPage(r requestSample) bool {
	return r.Role == browsingRole || r.Role == idleRole || r.Role == newRole
}

func wasOpen(e eventSample, r requestSample) bool {
	return r.Start.Before(e.Start) && r.End.After(e.Start)
}

// isOpenDownload selects the feeds that a machine was serving at the event's start.
func isOpenDownload(e eventSample, r requestSample) bool {
	return r.Role == downloadRole && r.Machine != "" && wasOpen(e, r)
}

func isVictimsDownload(e eventSample, r requestSample) bool {
	return isOpenDownload(e, r) && r.Machine == e.Victim
}

func isSurvivorsDownload(e eventSample, r requestSample) bool {
	return isOpenDownload(e, r) && r.Machine != e.Victim
}

// isOpenFile selects the files that a machine was sending at the event's start.
func isOpenFile(e eventSample, r requestSample) bool {
	return r.Role == fileRole && r.Machine != "" && wasOpen(e, r)
}

func isVictimsFile(e eventSample, r requestSample) bool {
	return isOpenFile(e, r) && r.Machine == e.Victim
}

func isSurvivorsFile(e eventSample, r requestSample) bool {
	return isOpenFile(e, r) && r.Machine != e.Victim
}

// isOnHealthyMachine is for an isolation, which leaves all of the classic site's machines healthy.
func isOnHealthyMachine(e eventSample, r requestSample) bool {
	return r.Classic || r.Machine != e.Victim
}

func isHealthyFeed(e eventSample, r requestSample) bool {
	return isOpenDownload(e, r) && isOnHealthyMachine(e, r)
}

func isHealthyFile(e eventSample, r requestSample) bool {
	return isOpenFile(e, r) && isOnHealthyMachine(e, r)
}

// A fileTally has the outcomes of some downloads of the file.
type fileTally struct {
	pauses        []float64 // of the intact ones, sorted
	broken, wrong int
}

// tallyFiles counts the selected files, at the classic sites or at Onelease's.
func tallyFiles(events []eventResult, selects selector, classic bool) (tally fileTally) {
	for _, e := range events {
		for _, r := range e.requests {
			if r.Classic != classic || !selects(e.eventSample, r) {
				continue
			}
			switch {
			case r.OK:
				tally.pauses = append(tally.pauses, r.Pause)
			case r.Wrong:
				tally.wrong++
			default:
				tally.broken++
			}
		}
	}
	slices.Sort(tally.pauses)
	return tally
}

// A waitList has the sorted waits of some requests, in seconds. A request that has failed waits for never.
type waitList []float64

// waitsOf returns the waits of the selected requests, at the classic sites or at Onelease's.
func waitsOf(events []eventResult, selects selector, classic bool) (waits waitList) {
	for _, e := range events {
		for _, r := range e.requests {
			if r.Classic == classic && selects(e.eventSample, r) {
				waits = append(waits, r.wait())
			}
		}
	}
	slices.Sort(waits)
	return waits
}

func (w waitList) countOver(seconds float64) int {
	if first := slices.IndexFunc(w, func(wait float64) bool { return wait > seconds }); first >= 0 {
		return len(w) - first
	}
	return 0
}

// percentOver includes the requests that have failed.
func (w waitList) percentOver(seconds float64) float64 {
	return 100 * float64(w.countOver(seconds)) / float64(len(w))
}

func (w waitList) failed() int { return w.countOver(never - 1) }

// median is never if half of the requests have failed.
func (w waitList) median() float64 {
	if 2*w.failed() >= len(w) {
		return never
	}
	return quantile(w, 0.5)
}

// figuresByEvent returns a figure of each event that has any of the selected requests.
func figuresByEvent(events []eventResult, selects selector, classic bool, figure func(waitList) float64) (figures []float64) {
	for _, e := range events {
		if waits := waitsOf([]eventResult{e}, selects, classic); len(waits) > 0 {
			figures = append(figures, figure(waits))
		}
	}
	return figures
}
