package proxy

import (
	"net/http"
	"strings"
	"testing"
)

func TestStatusPagesAreRefused(t *testing.T) {
	w := newWorld(t, &Service{Target: startTarget(t, func(http.ResponseWriter, *http.Request) {}).URL})
	for want, targets := range map[string]string{
		" 404 ": `/server-status /server-info?config /server-status/a //server-status /./server-status /a/../server-status
			/%73erver-status /%2573erver-status /%25/%2573erver-status /a%2f..%2fserver-info /a\..\server-status /Server-Status
			/server-status;a /server-status#a /server-status%3fa /server-status%00 http://other.i2p/server-status`,
		" 200 ": `/server-status.html /my-server-info /?next=/server-status /100%25 /debug/requests`,
	} {
		for target := range strings.FieldsSeq(targets) {
			if got := w.send("GET "+target+" HTTP/1.1", "Host: B32"); !strings.HasPrefix(got, "HTTP/1.1"+want) {
				t.Errorf("GET %s = %.40q, want%s", target, got, want)
			}
		}
	}
}

func FuzzStatusPage(f *testing.F) {
	f.Add("/%", "%2")
	f.Fuzz(func(t *testing.T, before, after string) {
		if path := before + "/server-status/" + after; !isStatusPage(path) {
			t.Errorf("%q is no status page, want it to be one", path)
		}
	})
}
