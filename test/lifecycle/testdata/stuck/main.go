// Stuck is a plugin with a handler that never returns, one that outlives its visitor, and a slow save.
package main

import (
	"context"
	"fmt"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/test/lifecycle"
)

const (
	port     = 82
	workTime = 2 * time.Second
	saveTime = 11 * time.Second // longer than the grace period after a drain limit
)

func main() { backend.Serve(backend.ServiceFunc(serve)) }

func serve(ctx context.Context, node backend.Node) error {
	var finished atomic.Int32
	greet := func(w http.ResponseWriter) {
		fmt.Fprintln(w, "welcome")
		http.NewResponseController(w).Flush()
	}
	pages := http.NewServeMux()
	pages.HandleFunc("/quiet", func(w http.ResponseWriter, _ *http.Request) {
		greet(w)
		select {}
	})
	pages.HandleFunc("/work", func(w http.ResponseWriter, r *http.Request) {
		greet(w)
		<-r.Context().Done()
		time.Sleep(workTime)
		finished.Add(1)
	})

	err := backend.Services(backend.HTTP(port, pages), lifecycle.Application("subject")).Serve(ctx, node)
	saved := finished.Load()
	time.Sleep(saveTime)
	node.Logger().Info(fmt.Sprintf("saved the work of %d handlers; the limit was %v", saved, backend.TimeToEnd(ctx)))
	return err
}
