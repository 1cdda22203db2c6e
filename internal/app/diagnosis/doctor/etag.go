package doctor

import (
	"regexp"
	"strconv"
	"time"
)

// The default ETags of nginx, Apache and Express are a file's size and time, as two hexadecimal numbers.
var twoNumberTag = regexp.MustCompile(`(?m)^Etag: (?:W/)?"([0-9a-f]+)-([0-9a-f]+)"`)

// earliestFileTime keeps a file's size from being taken for its time.
var earliestFileTime = time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC)

// findFileTime checks whether the home page's ETag contains a plausible time.
func findFileTime(name string, home page) []Result {
	match := twoNumberTag.FindStringSubmatch(home.header)
	if match == nil {
		return nil
	}
	for _, digits := range match[1:] {
		n, err := strconv.ParseInt(digits, 16, 64)
		if err != nil {
			continue
		}
		for _, t := range []time.Time{time.Unix(n, 0), time.UnixMilli(n), time.UnixMicro(n)} {
			if t.After(earliestFileTime) && t.Before(time.Now()) {
				return faultResult("file-time", name, "the ETag of / contains the time "+t.UTC().Format(time.RFC3339))
			}
		}
	}
	return nil
}
