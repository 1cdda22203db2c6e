package backend_test

import (
	"context"
	"io"
	"net"
	"net/http"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/test/testkit"
)

// A dialRecorder is a Node that records the addresses that it dials.
type dialRecorder struct {
	backend.Node
	dialed []string
}

func (r *dialRecorder) DialContext(ctx context.Context, network, address string) (net.Conn, error) {
	r.dialed = append(r.dialed, address)
	return r.Node.DialContext(ctx, network, address)
}

// TestHTTPClient checks that each request goes through the Node, also one that a redirect aims outside I2P.
func TestHTTPClient(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, nil)
		defer r.stop()

		mux := http.NewServeMux()
		mux.Handle("/away", http.RedirectHandler("http://outside.invalid/", http.StatusFound))
		mux.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) {
			io.WriteString(w, backend.RemoteOf(r.Context()).Hash.Base32())
		})
		defer r.serve(backend.HTTP(0, mux))()

		node := &dialRecorder{Node: r.host}
		client := backend.HTTPClient(node)
		defer client.CloseIdleConnections()
		if client.Transport.(*http.Transport).Proxy != nil {
			t.Error("the client has a proxy, want it to ignore the environment")
		}

		site := r.keys.Destination.Base32()
		response := testkit.Must(client.Get("http://" + site))
		visitor := string(testkit.Must(io.ReadAll(response.Body)))
		response.Body.Close()
		if visitor != site {
			t.Errorf("the server saw the visitor %q, want the Node's address %q", visitor, site)
		}
		synctest.Wait() // the connection becomes idle

		if response, err := client.Get("http://" + site + "/away"); err == nil {
			response.Body.Close()
			t.Errorf("a redirect to a host outside I2P returned %s, want an error", response.Status)
		}
		if want := []string{site + ":80", "outside.invalid:80"}; !slices.Equal(node.dialed, want) {
			t.Errorf("the Node dialed %q, want %q", node.dialed, want)
		}
	})
}

// A wrappingNode has only the methods of a Node, and Unwrap.
type wrappingNode struct{ backend.Node }

func (w wrappingNode) Unwrap() backend.Node { return w.Node }

func TestFunctionsUnwrapANode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, nil)
		defer r.stop()

		if !backend.ReportHealth(wrappingNode{wrappingNode{r.host}}, io.ErrUnexpectedEOF) {
			t.Error("ReportHealth through two wrappers = false, want true")
		}
		if got, want := backend.DutyOf(wrappingNode{r.host}), r.host.Duty(); got != want {
			t.Errorf("DutyOf a wrapper = %+v, want the Host's %+v", got, want)
		}
		if backend.ReportHealth(struct{ backend.Node }{r.host}, nil) {
			t.Error("ReportHealth through a wrapper without Unwrap = true, want false")
		}
	})
}
