package main

import (
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/onelease/onelease/internal/quantity"
	"github.com/onelease/onelease/monitor/admin"
)

// dataLines describes where the data of each site is, which losses the site survives, and its last backup.
func dataLines(all []admin.SiteData, now time.Time) (lines []string) {
	for _, d := range all {
		lines = append(lines, "Data         "+strings.TrimPrefix(d.Site+": ", ": ")+d.Place+describeCopies(d.Copies, now))
		add := func(text string) { lines = append(lines, "             "+text) }

		if d.Tolerates != "" {
			add("tolerates " + d.Tolerates)
		}
		if d.Advice != "" {
			add(d.Advice)
		}
		switch {
		case d.LastBackup != nil:
			add("last backup: " + dated(*d.LastBackup, now))
		case d.KnowsBackups:
			add("last backup: none; make one with onelease backup")
		}
	}
	return lines
}

func writeData(w io.Writer, all []admin.SiteData, now time.Time) {
	for _, line := range dataLines(all, now) {
		fmt.Fprintln(w, line)
	}
}

func describeCopies(copies []admin.Copy, now time.Time) string {
	switch {
	case copies == nil:
		return ""
	case len(copies) == 0:
		return "; no other machine has a copy"
	}

	var texts []string
	for _, c := range copies {
		state := c.State
		if c.Written != nil {
			state += ", last written " + dated(*c.Written, now)
		}
		texts = append(texts, c.Machine+" ("+state+")")
	}
	return "; copies on " + strings.Join(texts, ", ")
}

// describeAge returns a predicate about data. backup is zero unless it is from one, and written if it has no files.
func describeAge(backup, written time.Time) string {
	now := time.Now()
	switch {
	case backup.IsZero() && written.IsZero():
		return "has no files"
	case backup.IsZero():
		return "was last written at " + dated(written, now)
	case written.IsZero():
		return "is from the backup of " + dated(backup, now) + ", and has no files"
	}
	return "is from the backup of " + dated(backup, now) + ", and was last written at " + dated(written, now)
}

// dated returns a time with its age, as in "2030-01-31 04:00:00 UTC, 5 hours ago".
func dated(t, now time.Time) string {
	age := max(0, now.Sub(t))
	text := quantity.Of(int(age.Hours()/24), "day")
	switch {
	case age < 2*time.Minute:
		text = quantity.Of(int(age.Seconds()), "second")
	case age < 2*time.Hour:
		text = quantity.Of(int(age.Minutes()), "minute")
	case age < 48*time.Hour:
		text = quantity.Of(int(age.Hours()), "hour")
	}
	return t.UTC().Format("2006-01-02 15:04:05 MST") + ", " + text + " ago"
}
