package main

import (
	"io"
	"net"
	"net/http"
	"os"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/onelease/onelease/test/testkit"
)

func TestResponseFinishesAtCtrlC(t *testing.T) {
	var hasResponded atomic.Bool
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		syscall.Kill(os.Getpid(), syscall.SIGINT)
		time.Sleep(200 * time.Millisecond)
		io.WriteString(w, "hello")
		hasResponded.Store(true)
	})}
	ln := testkit.Must(net.Listen("tcp", "127.0.0.1:0"))
	defer ln.Close()
	conn := testkit.Must(net.Dial("tcp", ln.Addr().String()))
	defer conn.Close()
	io.WriteString(conn, "GET / HTTP/1.1\r\nHost: x\r\n\r\n")

	if err := serveUntilSignal(server, ln); err != nil || !hasResponded.Load() {
		t.Errorf("serveUntilSignal = %v, with the response written: %v; want nil after the response", err, hasResponded.Load())
	}
}
