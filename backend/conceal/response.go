package conceal

import (
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"
)

// tagName is the spelling of the header that FilterResponse leaves. i2pd's address book finds no other.
const tagName = "ETag"

// FilterResponse rewrites the header of a response. It replaces values instead of changing them, since a handler may
// share them between responses.
func (e *Exchange) FilterResponse(h http.Header) {
	var (
		tags, expiry []string
		dated        []string // the names of the fields that need e.date
	)
	for name, values := range h {
		switch kind := responseFields.kindOf(name); {
		case kind == ordinary:
		case kind == entityTag:
			tags = concat(tags, values)
			delete(h, name)
		case kind == expires:
			expiry = concat(expiry, values)
			delete(h, name)
		case kind == date && len(values) > 0:
			e.date = values[0]
			delete(h, name)
		case kind == retryAfter, kind == setCookie:
			dated = append(dated, name)
		case kind == trailer:
			e.filterAnnouncement(h, name)
		case e.withholds(kind):
			delete(h, name)
		}
	}

	h["Date"] = nil // otherwise net/http adds one
	if tags != nil {
		h[tagName] = e.appendFiltered(e.tag[:0], entityTag, tags)
	}
	for _, name := range dated {
		h[name] = e.appendFiltered(nil, responseFields.kindOf(name), h[name])
	}
	if expiry != nil {
		e.limitFreshness(h, strings.Join(expiry, ","))
	}
}

// concat is slices.Concat, but rarely allocates.
func concat(a, b []string) []string {
	if len(a) == 0 {
		return b
	}
	return slices.Concat(a, b)
}

func (e *Exchange) withholds(kind kind) bool {
	if kind == lastModified {
		return !e.passesFileDates()
	}
	return kind == withheld || kind == date || kind == expires
}

// filterAnnouncement removes the withheld names from the header Trailer, and records the others.
func (e *Exchange) filterAnnouncement(h http.Header, field string) {
	var names []string
	for name := range strings.SplitSeq(strings.Join(h[field], ","), ",") {
		name = http.CanonicalHeaderKey(strings.TrimSpace(name))
		if name != "" && !e.withholds(responseFields.kindOf(name)) {
			names = append(names, name)
		}
	}

	e.trailers = append(e.trailers, names...)
	h[field] = []string{strings.Join(names, ", ")}
	if names == nil {
		delete(h, field)
	}
}

// FilterTrailers rewrites the trailers that a handler has left in the header of its ResponseWriter.
func (e *Exchange) FilterTrailers(h http.Header) {
	for key, values := range h {
		name, hasPrefix := strings.CutPrefix(key, http.TrailerPrefix)
		if !hasPrefix && !slices.Contains(e.trailers, name) {
			continue
		}
		if kind := responseFields.kindOf(strings.TrimSpace(name)); e.withholds(kind) {
			delete(h, key)
		} else {
			h[key] = e.appendFiltered(nil, kind, values)
		}
	}
}

func (e *Exchange) appendFiltered(filtered []string, kind kind, values []string) []string {
	for _, value := range values {
		filtered = append(filtered, e.filterValue(kind, value))
	}
	return filtered
}

func (e *Exchange) filterValue(kind kind, value string) string {
	switch {
	case kind == entityTag && !e.passesFileDates():
		return e.Site.tags.seal(value)
	case kind == setCookie:
		return e.filterCookie(value)
	case kind == retryAfter:
		if at, ok := parseDate(value); ok {
			return e.secondsUntil(at)
		}
	}
	return value
}

// filterCookie replaces a cookie's Expires by Max-Age.
func (e *Exchange) filterCookie(cookie string) string {
	parts := strings.Split(cookie, ";")
	kept := parts[:1]
	maxAge := ""
	hasMaxAge := false
	for _, attribute := range parts[1:] {
		name, value, _ := strings.Cut(attribute, "=")
		name = strings.TrimSpace(name)
		hasMaxAge = hasMaxAge || strings.EqualFold(name, "max-age")
		if !strings.EqualFold(name, "expires") {
			kept = append(kept, attribute)
		} else if at, ok := parseDate(value); ok {
			maxAge = e.secondsUntil(at)
		}
	}

	if maxAge != "" && !hasMaxAge {
		kept = append(kept, " Max-Age="+maxAge)
	}
	return strings.Join(kept, ";")
}

// limitFreshness expresses the value of Expires in Cache-Control.
func (e *Exchange) limitFreshness(h http.Header, expiry string) {
	control := strings.ToLower(strings.Join(h["Cache-Control"], ","))
	for _, directive := range []string{"max-age", "no-store", "no-cache"} {
		if strings.Contains(control, directive) {
			return // the directive overrides Expires (RFC 9111, section 5.3)
		}
	}

	at, _ := parseDate(expiry) // an invalid date, such as "0", is in the past
	h["Cache-Control"] = concat(h["Cache-Control"], []string{"max-age=" + e.secondsUntil(at)})
}

// dateLayouts are the date formats of HTTP, and the variants with hyphens that cookies often use.
var dateLayouts = []string{time.RFC1123, time.RFC1123Z, time.RFC850, time.ANSIC, "Mon, 02-Jan-2006 15:04:05 MST", "Mon, 02-Jan-06 15:04:05 MST"}

func parseDate(text string) (time.Time, bool) {
	text = strings.TrimSpace(text)
	for _, layout := range dateLayouts {
		if t, err := time.ParseInLocation(layout, text, time.UTC); err == nil {
			return t, true
		}
	}
	return time.Time{}, false
}

// now returns the time of the response, by the clock of the server that has made it.
func (e *Exchange) now() time.Time {
	if e.date != "" {
		if t, ok := parseDate(e.date); ok {
			return t
		}
	}
	return time.Now().Truncate(time.Second)
}

// secondsUntil returns the time until a date, in seconds. The result is rounded and limited to a year, because the
// exact time until a fixed date, such as nginx's "expires max", would reveal the machine's clock.
func (e *Exchange) secondsUntil(at time.Time) string {
	const day = 24 * time.Hour
	d := min(max(at.Sub(e.now()), 0), 365*day)
	for _, unit := range []time.Duration{day, time.Hour, time.Minute} {
		if d >= 2*unit {
			d = d.Round(unit)
			break
		}
	}
	return strconv.FormatInt(int64(d/time.Second), 10)
}
