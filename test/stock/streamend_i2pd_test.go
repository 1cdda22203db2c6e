package stock

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"syscall"
	"testing"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/i2p/streaming"
	"github.com/onelease/onelease/internal/testkit"
	"github.com/onelease/onelease/test/i2pd"
	"github.com/onelease/onelease/test/streamservice"
)

// checkTail has a server close right after its last byte, as HTTP servers do. i2pd
// 2.58 then keeps back from its SAM client what it has not handed over yet, and
// leaves the connection open; with its own streaming at both ends it loses up to
// 46 KB of 1 MiB that way, in 4 of 5 runs.
func (x *interop) checkTail(t *testing.T) {
	serve(t, x.conns)
	lost := 0
	const runs = 5
	for seed := range uint64(runs) {
		conn := x.dialOurs(t)
		_ = conn.SetDeadline(time.Now().Add(time.Minute))
		var meter streamservice.Meter
		err := streamservice.GetLast(conn, streamservice.Transfer{Size: 1 << 20, Seed: seed}, &meter)
		if err != nil {
			t.Logf("run %d: %v", seed, err)
			lost++
		}
	}
	if lost > 0 {
		t.Errorf("%d of %d downloads were cut at the end", lost, runs)
	}
}

// checkHalfClose closes our direction. i2pd has no half-closed streams: it closes
// its direction too, and drops what it has not sent.
func (x *interop) checkHalfClose(t *testing.T) {
	theirs := x.dialOurs(t)
	fmt.Fprintln(theirs, "request")
	ours := <-x.conns
	defer ours.Close()
	_ = ours.SetDeadline(time.Now().Add(time.Minute))
	request := make([]byte, len("request\n"))
	if _, err := io.ReadFull(ours, request); err != nil {
		t.Fatal(err)
	}
	fmt.Fprintln(ours, "answer")
	if err := ours.(*streaming.Stream).CloseWrite(); err != nil {
		t.Fatal(err)
	}
	if answer, err := io.ReadAll(theirs); err != nil || string(answer) != "answer\n" {
		t.Errorf("i2pd read %q, %v", answer, err)
	}
	if rest, err := io.ReadAll(ours); err != nil || len(rest) > 0 {
		t.Errorf("we read %q, %v; want EOF, since i2pd closes when the other side does", rest, err)
	}
}

// checkRefused dials where nobody listens.
func (x *interop) checkRefused(t *testing.T) {
	silent := startService(t, "silent", threeMembers(x.routers)[:2], func(ctx context.Context, _ backend.Node) error {
		<-ctx.Done()
		return nil
	})
	closer := openStreams(t, x.routers.Router(visitorRouters[1]), i2pd.StreamOptions{})
	t.Run("by ours", func(t *testing.T) {
		var conn net.Conn
		testkit.Within(t, 2*time.Minute, "its LeaseSet", func() (ok bool) {
			var err error
			conn, err = x.stock.Dial(t.Context(), silent.dest)
			return err == nil
		})
		defer conn.Close()
		began := time.Now()
		_ = conn.SetDeadline(began.Add(30 * time.Second))
		fmt.Fprintln(conn, "hello")
		n, err := io.Copy(io.Discard, conn)
		t.Logf("i2pd saw the end of a refused stream after %.2f s: %v", time.Since(began).Seconds(), err)
		if n > 0 || errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("i2pd was not told that nobody listens: %d bytes, %v", n, err)
		}
	})
	t.Run("by i2pd", func(t *testing.T) {
		began := time.Now()
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		conn, err := x.ours.node.Host().DialContext(ctx, "i2p", closer.Destination())
		if err != nil {
			t.Logf("i2pd refused after %.2f s: %v", time.Since(began).Seconds(), err)
			return
		}
		defer conn.Close()
		// i2pd takes every stream, and closes it when nobody wants it for 10 s.
		_ = conn.SetDeadline(time.Now().Add(time.Minute))
		_, err = conn.Read(make([]byte, 1))
		t.Logf("i2pd took a stream that nobody wants, and closed it after %.2f s: %v", time.Since(began).Seconds(), err)
		if !errors.Is(err, io.EOF) && !errors.Is(err, syscall.ECONNRESET) {
			t.Errorf("want EOF or a reset: %v", err)
		}
	})
}

// checkReset has us end a stream at once, when i2pd's client has read what there
// is: see checkTail for what becomes of the rest.
func (x *interop) checkReset(t *testing.T) {
	theirs := x.dialOurs(t)
	fmt.Fprintln(theirs, "request")
	ours := <-x.conns
	fmt.Fprintln(ours, "answer")
	if _, err := io.ReadFull(theirs, make([]byte, len("answer\n"))); err != nil {
		t.Fatal(err)
	}
	began := time.Now()
	_ = theirs.SetDeadline(began.Add(30 * time.Second))
	if err := ours.(*streaming.Stream).Reset(); err != nil {
		t.Fatal(err)
	}
	n, err := io.Copy(io.Discard, theirs)
	t.Logf("i2pd saw the reset after %.2f s: %d bytes more, %v", time.Since(began).Seconds(), n, err)
	if n > 0 || errors.Is(err, os.ErrDeadlineExceeded) {
		t.Error("i2pd was not told")
	}
}

// checkGone: i2pd's client goes away in the middle of a download. i2pd says
// that it closes, forgets the stream and answers nothing any more; a writer must
// learn it long before the stream gives up.
func (x *interop) checkGone(t *testing.T) {
	theirs := x.dialOurs(t)
	fmt.Fprintln(theirs, "request")
	ours := <-x.conns
	defer ours.Close()
	_ = ours.SetDeadline(time.Now().Add(time.Minute))
	wrote := make(chan error, 1)
	go func() {
		for {
			if _, err := ours.Write(make([]byte, 64<<10)); err != nil {
				wrote <- err
				return
			}
		}
	}()
	if _, err := io.ReadFull(theirs, make([]byte, 1<<20)); err != nil {
		t.Fatal(err)
	}
	began := time.Now()
	theirs.Close()
	err := <-wrote
	t.Logf("our writer learnt after %.2f s that i2pd's client is gone: %v", time.Since(began).Seconds(), err)
	if errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("it took too long: %v", err)
	}
}
