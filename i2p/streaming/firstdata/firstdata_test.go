package firstdata

import (
	"bufio"
	"bytes"
	"io"
	"net/http"
	"testing"
)

const get = "GET /a HTTP/1.1\r\nHost: site\r\n\r\n"

var payloads = map[string]Kind{
	get:                                 Page,
	"HEAD / HTTP/1.0\r\n\r\n":           Page,
	"GET / HTTP/1.0\n\n":                Page,
	"GET / HTTP/1.1\r\n":                PageStart,
	"GET / HTTP/1.1\r\nCookie: abc":     PageStart,
	"GET / HTTP/1.1\r\nCookie: a\r\n\r": PageStart,

	"POST / HTTP/1.1\r\n\r\n":               Unrepeatable,
	"POST / HTTP/1.1\r\n\r\n" + get:         Unrepeatable,
	"DELETE / HTTP/1.1\r\n\r\n":             Unrepeatable,
	"get / HTTP/1.1\r\n\r\n":                Unrepeatable,
	"GETX / HTTP/1.1\r\n\r\n":               Unrepeatable,
	get + "POST / HTTP/1.1\r\n\r\n":         Unrepeatable,
	"GET / HTTP/1.1\n\nPOST / HTTP/1.1\r\n": Unrepeatable,
	"GET / HTTP/1.1":                        Unrepeatable,
	"GET key\r\nINCR key\r\n":               Unrepeatable,
	"PRI * HTTP/2.0\r\n\r\n":                Unrepeatable,
	"\x16\x03\x01":                          Unrepeatable,
	"":                                      Unrepeatable,
}

func TestClassify(t *testing.T) {
	for payload, want := range payloads {
		if got := Classify([]byte(payload)); got != want {
			t.Errorf("Classify(%q) = %d, want %d", payload, got, want)
		}
	}
}

// FuzzClassify checks that net/http finds nothing but one GET or HEAD in data that may be repeated.
func FuzzClassify(f *testing.F) {
	for payload := range payloads {
		f.Add([]byte(payload))
	}
	f.Fuzz(func(t *testing.T, payload []byte) {
		if Classify(payload) == Unrepeatable {
			return
		}
		in := bufio.NewReader(bytes.NewReader(payload))
		request, err := http.ReadRequest(in)
		if err != nil {
			return
		}
		rest, _ := io.ReadAll(in)
		isSafe := request.Method == http.MethodGet || request.Method == http.MethodHead
		if !isSafe || len(rest) > 0 {
			t.Errorf("%q has a %s and %d further bytes, want only a GET or a HEAD", payload, request.Method, len(rest))
		}
	})
}
