package proxy

import (
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
)

func TestConditionsOnDates(t *testing.T) {
	const (
		unmodified = "If-Unmodified-Since: " + testDate
		modified   = "If-Modified-Since: " + testDate
		datedRange = "Range: bytes=1-\r\nIf-Range: " + testDate
		fails      = "412"
	)
	for _, test := range []struct {
		method, header string
		fileDates      bool
		want           string // the conditions and the Range that the target receives
	}{
		{method: "PUT", header: unmodified, want: fails},
		{method: "DELETE", header: unmodified, want: fails},
		{method: "POST", header: "If_Unmodified_Since: " + testDate, want: fails},
		{method: "PUT", header: unmodified + "\r\nIf-Match:", want: fails},
		{method: "GET", header: unmodified + "\r\nRange: bytes=1-", want: fails},
		{method: "PATCH", header: datedRange, want: fails},

		{method: "PUT", header: unmodified + "\r\nIf-Match: " + sealed(`"v1"`), want: `map[If-Match:["v1"]]`},
		{method: "PUT", header: unmodified, fileDates: true, want: "map[If-Unmodified-Since:[" + testDate + "]]"},
		{method: "GET", header: "If-Unmodified-Since: junk", want: "map[]"},
		{method: "OPTIONS", header: unmodified, want: "map[]"},
		{method: "GET", header: modified, want: "map[]"},
		{method: "POST", header: modified, want: "map[]"},
		{method: "GET", header: datedRange, want: "map[]"},
		{method: "GET", header: datedRange + `"`, want: "map[]"},
		{method: "GET", header: "If-Range: \"v1\"\r\n" + datedRange, want: "map[]"},
		{method: "GET", header: "Range: bytes=1-\r\nIf-Range: " + sealed(`"v1"`), want: `map[If-Range:["v1"] Range:[bytes=1-]]`},
	} {
		var requests atomic.Int32
		showConditions := func(w http.ResponseWriter, r *http.Request) {
			requests.Add(1)
			conditions := make(http.Header)
			for name, values := range r.Header {
				if strings.HasPrefix(name, "If") || name == "Range" {
					conditions[name] = values
				}
			}
			fmt.Fprint(w, conditions)
		}

		bothWays(t, Filter{FileDates: test.fileDates}, showConditions, func(t *testing.T, w *world) {
			head, got, _ := strings.Cut(w.send(test.method+" / HTTP/1.1", "Host: B32", test.header), "\r\n\r\n")
			if strings.HasPrefix(head, "HTTP/1.1 412 ") && requests.Load() == 0 {
				got = fails
			}
			if got != test.want {
				t.Errorf("%s with %q: result = %q, want %q", test.method, test.header, got, test.want)
			}
		})
	}
}
