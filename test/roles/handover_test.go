package roles

import (
	"io"
	"net/http"
	"sync"
	"testing"
	"time"

	"github.com/onelease/onelease/assembly"
	"github.com/onelease/onelease/backend"
	ct "github.com/onelease/onelease/test/testkit/clustertest"
)

// slowPage responds so late that the request is acknowledged first. The visitor then has nothing to repeat.
func slowPage(text string) backend.Service {
	return backend.HTTP(80, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		time.Sleep(time.Second)
		io.WriteString(w, text)
	}))
}

// TestRequestDuringAHandoverIsServed stops an owner without a SAM address, whose streams end with its ownership.
func TestRequestDuringAHandoverIsServed(t *testing.T) {
	runCluster(t, 1, 1, 0, func(t *testing.T, w *testCluster) {
		for _, name := range []string{"w1", "w2"} {
			w.AddBackend(name, func(spec *assembly.Spec) { spec.Backends[0].Service = slowPage("page") })
			w.awaitReady(name)
		}
		v := w.newVisitor()
		w.expectPage(v, "page", 10*time.Second)
		time.Sleep(10 * time.Second)

		var requests sync.WaitGroup
		for n := range 100 {
			requests.Go(func() {
				time.Sleep(time.Duration(n) * 10 * time.Millisecond)
				if page, err := ct.Get(v.Host(), w.Keys.Destination, 30*time.Second); page != "page" {
					t.Errorf("request %d: got page %q, %v", n, page, err)
				}
			})
		}
		time.Sleep(110 * time.Millisecond) // the first requests are about to arrive
		ct.Check(w.Backends["w1"].Close())
		requests.Wait()
	})
}

func TestOwnerServesAfterADeclinedHandover(t *testing.T) {
	runCluster(t, 1, 1, 1, func(t *testing.T, w *testCluster) {
		v := w.newVisitor()
		w.expectPage(v, "w1", 10*time.Second)
		w.Backends["w1"].HandOver()
		w.expectPage(v, "w1", time.Second)
	})
}
