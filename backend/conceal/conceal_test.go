package conceal

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

func newExchange(secret string) *Exchange {
	return &Exchange{Site: NewSite(nil, func() []byte { return TagKey([]byte(secret)) })}
}

func TestDatesBecomeDurations(t *testing.T) {
	const inAMinute = "Expires: Mon, 02 Jan 2006 15:05:05 GMT"
	for from, want := range map[string]string{
		"Expires: Mon, 02 Jan 2006 16:04:05 GMT":         "Cache-Control:[max-age=3600]",
		"Expires: Mon, 02 Jan 2006 16:04:06 GMT":         "Cache-Control:[max-age=3600]",
		"Expires: Thu, 31 Dec 2037 23:55:55 GMT":         "Cache-Control:[max-age=31536000]",
		"Expires: Thu, 01 Jan 1970 00:00:00 GMT":         "Cache-Control:[max-age=0]",
		"Expires: 0":                                     "Cache-Control:[max-age=0]",
		inAMinute + "\nCache-Control: private":           "Cache-Control:[private max-age=60]",
		inAMinute + "\nCache-Control: no-store":          "Cache-Control:[no-store]",
		inAMinute + "\nCache-Control: public, Max-Age=5": "Cache-Control:[public, Max-Age=5]",

		"Retry-After: Mon, 02 Jan 2006 15:04:35 GMT": "Retry-After:[30]",
		"Retry-After: 7": "Retry-After:[7]",
		"Set-Cookie: a=b; expires=Mon, 02-Jan-2006 16:04:04 GMT; Path=/":    "Set-Cookie:[a=b; Path=/; Max-Age=3600]",
		"Set-Cookie: a=b; Expires=Mon, 02 Jan 2006 16:04:05 GMT; Max-Age=7": "Set-Cookie:[a=b; Max-Age=7]",
		"Set-Cookie: a=; Expires=Thu, 01 Jan 1970 00:00:01 GMT":             "Set-Cookie:[a=; Max-Age=0]",
		"Set-Cookie: expires=soon":                                          "Set-Cookie:[expires=soon]",
	} {
		h := http.Header{"Date": {"Mon, 02 Jan 2006 15:04:05 GMT"}}
		for line := range strings.SplitSeq(from, "\n") {
			name, value, _ := strings.Cut(line, ": ")
			h.Add(name, value)
		}

		newExchange("a").FilterResponse(h)
		if h["Date"] == nil {
			delete(h, "Date")
		}
		if got := fmt.Sprint(h); got != "map["+want+"]" {
			t.Errorf("%q became %s, want %s", from, got, want)
		}
	}
}

func TestSharedValuesAreNotChanged(t *testing.T) {
	const cookie = "a=b; Expires=Mon, 02 Jan 2006 16:04:05 GMT"
	tags, cookies := []string{`"v1"`}, []string{cookie}
	newExchange("a").FilterResponse(http.Header{"Etag": tags, "Set-Cookie": cookies})
	if tags[0] != `"v1"` || cookies[0] != cookie {
		t.Errorf("the handler's values became %q and %q, want them unchanged", tags, cookies)
	}
}

// TestSealedTagsStayTheSame protects downloads that continue between machines of different releases.
func TestSealedTagsStayTheSame(t *testing.T) {
	const sealed = "3xXy8S66GdtXWoKsL5GeWiD2HQ3iP1fbeyo" // computed with Python and OpenSSL
	for tag, want := range map[string]string{
		`"65920080-6"`:   `"` + sealed + `"`,
		`W/"65920080-6"`: `W/"` + sealed + `"`,
		`65920080-6`:     sealed,
		`""`:             `""`,
	} {
		if got := newExchange("a").Site.tags.seal(tag); got != want {
			t.Errorf("%s became %s, want %s", tag, got, want)
		}
	}
}

func TestSitesShareNoTags(t *testing.T) {
	withoutKey := func() *Site { return NewSite(nil, func() []byte { return nil }) }
	for _, sites := range [][2]*Site{{newExchange("a").Site, newExchange("b").Site}, {withoutKey(), withoutKey()}} {
		if tag, ok := sites[1].tags.open(sites[0].tags.seal(`"v1"`)); ok {
			t.Errorf("another site's tag opens to %s, want a refusal", tag)
		}
	}
}

// TestKeyMayArriveLate covers a health check that precedes a backend's first contact with its cluster.
func TestKeyMayArriveLate(t *testing.T) {
	var key []byte
	tags := newTagCipher(func() []byte { return key })
	early := tags.seal(`"v1"`)

	key = TagKey([]byte("a"))
	if got, want := tags.seal(`"v1"`), newExchange("a").Site.tags.seal(`"v1"`); got != want || early == `"v1"` {
		t.Errorf("tags before and with the key = %s and %s, want an encrypted one and %s", early, got, want)
	}
}

func TestConditionsOnTags(t *testing.T) {
	const fails = "412"
	for _, test := range []struct{ method, name, value, want string }{
		{"GET", "If-None-Match", `"v1", "v2",W/TAG`, `"foreign", W/"v1"`},
		{"GET", "If_None_Match", `v1`, `"foreign"`},
		{"GET", "If-Range", `TAG`, `"v1"`},
		{"PUT", "If-Match", `TAG`, `"v1"`},
		{"PUT", "If-Match", `"v1"`, `"foreign"`},
		{"PUT", "If-None-Match", `*`, `*`},
		{"PUT", "If", `<http://[::1]/> (<urn:lock> [TAG])`, `<http://[::1]/> (<urn:lock> ["v1"])`},

		// These writes would lose their condition.
		{"PUT", "If-None-Match", `"v1"`, fails},
		{"PUT", "If", `(Not ["v1"])`, fails},
	} {
		e := newExchange("a")
		r := httptest.NewRequest(test.method, "/", nil)
		r.Header[test.name] = []string{strings.ReplaceAll(test.value, "TAG", e.Site.tags.seal(`"v1"`))}

		got := fmt.Sprint(e.FilterRequest(r))
		if got == "0" {
			got = r.Header[test.name][0]
		}
		if got != test.want {
			t.Errorf("%s with %s: %s = %s, want %s", test.method, test.name, test.value, got, test.want)
		}
	}
}

// FuzzFilters checks that every tag survives the way to a visitor and back, and that no other one reaches the handler.
func FuzzFilters(f *testing.F) {
	for _, seed := range []string{`"a"`, `W/"a,b"`, `"`, `W/`, `(["secret"]) [`, "a=b; expires=0", "/debug/debug/"} {
		f.Add(seed)
	}
	site := newExchange("a").Site
	f.Fuzz(func(t *testing.T, value string) {
		tag := strings.TrimSpace(value)
		if _, inner, _ := splitTag(tag); inner != "" {
			if got, _ := site.tags.open(site.tags.seal(tag)); got != tag {
				t.Errorf("tag %q came back as %q", tag, got)
			}
		}

		e := &Exchange{Site: site}
		r := httptest.NewRequest("GET", "/", nil)
		r.URL.Path = value
		r.Header = http.Header{"If-Match": {value}, "If-None-Match": {value}, "If-Range": {value}, "If": {value}}
		refusal := e.FilterRequest(r)
		delete(r.Header, "If") // it has other text than tags
		if refusal == 0 && strings.Contains(fmt.Sprint(r.Header), "secret") {
			t.Errorf("conditions %q became %v, want no foreign tag", value, r.Header)
		}

		h := http.Header{"Set-Cookie": {value}, "Expires": {value}, "Date": {value}, "Trailer": {value}, value: {value}}
		e.FilterResponse(h)
		e.FilterTrailers(h)
	})
}
