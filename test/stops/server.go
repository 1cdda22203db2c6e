package stops

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/signal"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/onelease/onelease/backend"
)

// handlerTimeout is how long the ordinary server waits for its handlers. It exceeds workTime.
const handlerTimeout = 15 * time.Second

// An illNode is all that the pages need of a Node in an ordinary server.
type illNode struct {
	backend.Node
	isIll atomic.Bool
}

func (n *illNode) ReportHealth(error) { n.isIll.Store(true) }

// ServeSocket runs the application as an ordinary server on $SOCKET, until it gets SIGTERM.
func ServeSocket() error {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()

	a := &application{journal: "journal"}
	a.note("started")
	ln, err := net.Listen("unix", os.Getenv("SOCKET"))
	if err != nil {
		return err
	}

	node := new(illNode)
	pages := a.pages(node)
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if node.isIll.Load() {
			w.WriteHeader(http.StatusInternalServerError)
			return
		}
		pages.ServeHTTP(w, r)
	})}
	go server.Serve(ln)
	<-ctx.Done()

	limit, cancel := context.WithTimeout(context.Background(), handlerTimeout)
	defer cancel()
	server.Shutdown(limit)

	fmt.Fprintln(os.Stderr, "[WARN] saving")
	return a.save()
}
