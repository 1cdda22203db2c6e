package doctor

import (
	"regexp"
	"strconv"
	"time"
)

// timedTags are the default ETags of common servers. The first group is a file's time.
var timedTags = []struct {
	pattern *regexp.Regexp
	base    int
	unit    time.Duration
}{
	{tagPattern(`([0-9a-f]{8})-[0-9a-f]+`), 16, time.Second},                 // nginx
	{tagPattern(`[0-9a-f]+-([0-9a-f]{13})(?:-gzip)?`), 16, time.Microsecond}, // Apache
	{tagPattern(`[0-9a-f]+-([0-9a-f]{11})`), 16, time.Millisecond},           // Express
	{tagPattern(`(\d{10})\.\d+-\d+-\d+`), 10, time.Second},                   // Flask
}

func tagPattern(value string) *regexp.Regexp {
	return regexp.MustCompile(`(?m)^Etag: (?:W/)?"` + value + `"`)
}

// findFileTime checks whether one of the pages has an ETag with a time in the past.
func findFileTime(name string, pages ...page) []Result {
	for _, p := range pages {
		for _, tag := range timedTags {
			match := tag.pattern.FindStringSubmatch(p.header)
			if match == nil {
				continue
			}
			n, _ := strconv.ParseInt(match[1], tag.base, 64) // the pattern admits only digits that fit
			t := time.Unix(n/int64(time.Second/tag.unit), 0)
			if t.Before(time.Now()) {
				return faultResult("file-time", name, "the home page's ETag contains the time "+t.UTC().Format(time.RFC3339))
			}
		}
	}
	return nil
}
