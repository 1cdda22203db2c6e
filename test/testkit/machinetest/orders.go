package machinetest

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"strconv"
	"time"

	"github.com/onelease/onelease/i2p/streaming"
	"github.com/onelease/onelease/test/testkit"
)

// An Outcome is how a request has ended for its visitor.
type Outcome struct {
	Err  error
	Took time.Duration
}

// Send sends a request within its stream's SYN, as the HTTP proxies of i2pd and Java I2P do. The referee fails the test
// if it is executed twice, unless it is a GET.
func (v *Visitor) Send(s *Site, method string, timeout time.Duration) Outcome {
	v.w.mu.Lock()
	number := len(v.w.executions)
	v.w.executions = append(v.w.executions, nil)
	v.w.mu.Unlock()

	dial := func(ctx context.Context, network, address string) (net.Conn, error) {
		return v.host.DialContext(streaming.WithConnectDelay(ctx, time.Second), network, address)
	}
	browser := http.Client{Transport: &http.Transport{DialContext: dial, DisableKeepAlives: true}, Timeout: timeout}
	defer browser.CloseIdleConnections() // cancels a pending dial

	began := time.Now()
	request := testkit.Must(http.NewRequest(method, fmt.Sprint("http://", s.Address(), countedPath, "?", number), nil))
	_, err := v.fetch(&browser, request)
	return Outcome{Err: err, Took: time.Since(began)}
}

// serveCounted executes a request of Visitor.Send. It needs no worker.
func (a *Application) serveCounted(w http.ResponseWriter, r *http.Request) {
	a.m.w.checkRequest(a.m, a.site)
	number, _ := strconv.Atoi(r.URL.RawQuery) // Visitor.Send has formatted it
	a.m.w.countExecution(a.m, r.Method, number)

	var onExecution func()
	a.m.update(func() { onExecution = a.onExecution })
	if onExecution != nil {
		onExecution()
	}

	if a.Condition().Failed() {
		w.WriteHeader(http.StatusServiceUnavailable)
		return
	}
	io.WriteString(w, a.m.Name)
}

// OnExecution makes the application call f before it responds to a request of Visitor.Send. nil ends that.
func (a *Application) OnExecution(f func()) { a.m.update(func() { a.onExecution = f }) }
