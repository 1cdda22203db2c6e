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
	"github.com/onelease/onelease/test/i2pd"
	"github.com/onelease/onelease/test/streamservice"
	"github.com/onelease/onelease/test/testkit"
)

// checkTail makes a server close right after its last byte, as HTTP servers do. i2pd 2.58 then
// withholds any data that it has not yet delivered to its SAM client, and leaves the connection
// open. With i2pd's streaming at both ends, that loses up to 46 KB of 1 MiB in 4 of 5 runs.
func (x *interopFixture) checkTail(t *testing.T) {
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
		t.Errorf("%d of %d downloads were truncated", lost, runs)
	}
}

// checkHalfClose closes the Onelease side for writing. i2pd has no half-closed streams, so it
// closes its direction too, and drops any unsent data.
func (x *interopFixture) checkHalfClose(t *testing.T) {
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
		t.Errorf("i2pd's client read %q, %v; want %q", answer, err, "answer\n")
	}
	if rest, err := io.ReadAll(ours); err != nil || len(rest) > 0 {
		t.Errorf("Onelease read %q, %v; want EOF, since i2pd closes when the other side does", rest, err)
	}
}

// checkRefused dials Destinations that have no listener.
func (x *interopFixture) checkRefused(t *testing.T) {
	silent := startService(t, "silent", threeMembers(x.routers)[:2], func(ctx context.Context, _ backend.Node) error {
		<-ctx.Done()
		return nil
	})
	closer := openStreams(t, x.routers.Router(visitorRouters[1]), i2pd.StreamOptions{})
	t.Run("by Onelease", func(t *testing.T) {
		var conn net.Conn
		testkit.Within(t, 2*time.Minute, "a dial to the service without a listener finds its LeaseSet", func() (ok bool) {
			var err error
			conn, err = x.stock.Dial(t.Context(), silent.dest)
			return err == nil
		})
		defer conn.Close()
		began := time.Now()
		_ = conn.SetDeadline(began.Add(30 * time.Second))
		fmt.Fprintln(conn, "hello")
		n, err := io.Copy(io.Discard, conn)
		t.Logf("i2pd closed the refused stream after %.2f s: %v", time.Since(began).Seconds(), err)
		if n > 0 || errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("i2pd's client read %d bytes, %v; want the refused stream to close without data", n, err)
		}
	})
	t.Run("by i2pd", func(t *testing.T) {
		began := time.Now()
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		conn, err := x.ours.site.Host().DialContext(ctx, "i2p", closer.Destination())
		if err != nil {
			t.Logf("i2pd refused after %.2f s: %v", time.Since(began).Seconds(), err)
			return
		}
		defer conn.Close()
		// i2pd accepts every stream, and closes it if no client takes it within 10 s.
		_ = conn.SetDeadline(time.Now().Add(time.Minute))
		_, err = conn.Read(make([]byte, 1))
		t.Logf("i2pd accepted the stream without a listener, and closed it after %.2f s: %v", time.Since(began).Seconds(), err)
		if !errors.Is(err, io.EOF) && !errors.Is(err, syscall.ECONNRESET) {
			t.Errorf("Read = %v, want EOF or a reset", err)
		}
	})
}

// checkReset resets a stream once i2pd's client has read all pending data. See checkTail for what
// happens to unread data.
func (x *interopFixture) checkReset(t *testing.T) {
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
		t.Errorf("i2pd's client read %d more bytes, %v; want the stream to close after Reset", n, err)
	}
}

// checkGone closes i2pd's client in the middle of a download. i2pd then sends CLOSE, forgets the
// stream and stops responding. The writer must notice that long before the stream times out.
func (x *interopFixture) checkGone(t *testing.T) {
	theirs := x.dialOurs(t)
	fmt.Fprintln(theirs, "request")
	ours := <-x.conns
	defer ours.Close()
	_ = ours.SetDeadline(time.Now().Add(90 * time.Second)) // a peer that has closed its side may be silent for a minute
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
	t.Logf("the writer noticed after %.2f s that i2pd's client is gone: %v", time.Since(began).Seconds(), err)
	if errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("Write = %v, want a failure before the deadline", err)
	}
}
