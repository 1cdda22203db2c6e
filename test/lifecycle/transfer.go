package lifecycle

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/onelease/onelease/backend"
)

// In a transfer, the application sends or receives data whose length the reader does not know. A visitor orders
// it with a verb and the TCP address of a witness. The application connects to the witness, takes a byte from there
// as its signal, and finally reports the number of bytes and whether they ended normally.

const (
	transferPort     = 90 // the order is the first line
	httpTransferPort = 91 // the order is in orderHeader
	orderHeader      = "X-Order"
	rowInterval      = 250 * time.Millisecond
)

// The verbs of an order.
const (
	send        = "send" // until the signal
	receive     = "receive"
	receiveLate = "receive-late" // after the signal
)

func transferService() backend.Service {
	streams := backend.Listener(transferPort, func(_ context.Context, ln net.Listener) error { return serveTransfers(ln) })
	return backend.Services(streams, backend.HTTP(httpTransferPort, http.HandlerFunc(handleTransfer)))
}

// serveTransfers waits for its streams, so that a plugin can report before it exits.
func serveTransfers(ln net.Listener) error {
	var streams sync.WaitGroup
	defer streams.Wait()
	for {
		conn, err := ln.Accept()
		if err != nil {
			return err
		}
		streams.Go(func() {
			defer conn.Close()
			in := bufio.NewReader(conn)
			order, _ := in.ReadString('\n')
			runOrder(context.Background(), order, in, conn)
		})
	}
}

func handleTransfer(w http.ResponseWriter, r *http.Request) {
	order := r.Header.Get(orderHeader)
	if r.Header.Get("Upgrade") == "" {
		runOrder(r.Context(), order, r.Body, flushingWriter{w})
		return
	}

	conn, buffered, err := http.NewResponseController(w).Hijack()
	if err != nil {
		return
	}
	defer conn.Close()
	io.WriteString(conn, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n")
	runOrder(r.Context(), order, buffered, conn)
}

type flushingWriter struct{ http.ResponseWriter }

func (w flushingWriter) Write(b []byte) (int, error) {
	defer http.NewResponseController(w.ResponseWriter).Flush()
	return w.ResponseWriter.Write(b)
}

// runOrder simply returns after an error or a cancellation, as most applications do.
func runOrder(ctx context.Context, order string, in io.Reader, out io.Writer) {
	var verb, address string
	if _, err := fmt.Sscan(order, &verb, &address); err != nil {
		return // a health check
	}
	witness, err := net.Dial("tcp", address)
	if err != nil {
		return
	}
	defer witness.Close()

	signal := make(chan struct{})
	go func() {
		witness.Read(make([]byte, 1))
		close(signal)
	}()

	var n int64
	switch verb {
	case send:
		n, err = sendRows(ctx, out, signal)
	case receiveLate:
		<-signal
		fallthrough
	case receive:
		n, err = io.Copy(io.Discard, in)
	}
	fmt.Fprintln(witness, n, err == nil)
}

func sendRows(ctx context.Context, out io.Writer, signal <-chan struct{}) (sent int64, _ error) {
	for {
		n, err := io.WriteString(out, "row\n")
		sent += int64(n)
		if err != nil {
			return sent, err
		}

		select {
		case <-signal:
			return sent, nil
		case <-ctx.Done():
			return sent, ctx.Err()
		case <-time.After(rowInterval):
		}
	}
}
