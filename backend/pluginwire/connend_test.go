package pluginwire

import (
	"bytes"
	"errors"
	"io"
	"net"
	"os"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p/streaming"
)

// TestCloseSendsWhatWasWritten checks that a late reader receives everything that was written
// before Close, even if it did not all fit into the socket buffer.
func TestCloseSendsWhatWasWritten(t *testing.T) {
	host, plugin := conns(t)
	data := bytes.Repeat([]byte("0123456789"), 10_000)
	sent := fill(t, plugin, data[:1000])
	if remaining := plugin.payloadLeft; remaining > 0 { // a frame was partly written, so complete it
		n, _ := io.ReadFull(host, make([]byte, 10_000))
		plugin.SetWriteDeadline(time.Time{})
		plugin.Write(data[:remaining])
		sent += remaining - n
	}
	if err := plugin.Close(); err != nil {
		t.Fatal(err)
	}
	got, err := io.ReadAll(host)
	if len(got) != sent || err != nil {
		t.Errorf("after Close, read %d of %d bytes, error %v; want all", len(got), sent, err)
	}
	await(t, "the plugin's connection to end", plugin.Done())
	if err := host.AwaitClose(); err != nil {
		t.Errorf("AwaitClose after the plugin closed = %v, want nil", err)
	}
	_, err = host.Write(data)
	checkError(t, "Write to a closed peer", err, net.ErrClosed)
	_, err = plugin.Write(data)
	checkError(t, "Write after Close", err, net.ErrClosed)
	_, err = plugin.Read(make([]byte, 1))
	checkError(t, "Read after Close", err, net.ErrClosed)
	checkError(t, "SetDeadline after Close", plugin.SetDeadline(time.Time{}), net.ErrClosed)
}

func TestEndInTheMiddleOfAFrameIsAReset(t *testing.T) {
	for name, end := range map[string]func(*Conn) error{
		"CloseWrite": (*Conn).CloseWrite, "Close": (*Conn).Close, "Reset": (*Conn).Reset,
	} {
		host, plugin := conns(t)
		for plugin.payloadLeft == 0 { // on a busy machine, the deadline may pass before the write starts
			plugin.SetWriteDeadline(time.Now().Add(20 * time.Millisecond))
			if _, err := plugin.Write(make([]byte, 100*MaxFrame)); !errors.Is(err, os.ErrDeadlineExceeded) {
				t.Fatal(err)
			}
		}
		end(plugin)
		_, err := io.Copy(io.Discard, host)
		checkError(t, name, err, streaming.ErrReset)
	}
}

// TestLastWord checks that a writer whose connection was closed derives the reason from the data
// received before the close.
func TestLastWord(t *testing.T) {
	for name, test := range map[string]struct {
		received []byte
		want     error
	}{
		"nothing":            {nil, ErrBroken},
		"data":               {[]byte{1, 2, 0, 0, 0, 1, 'x'}, ErrBroken}, // follows the rest of a frame
		"END":                {[]byte{1, 2, 1, 0, 0, 0}, net.ErrClosed},
		"RESET":              {appendFrame([]byte{1, 2}, typeReset, Of(streaming.ErrTimeout).AppendTo), streaming.ErrTimeout},
		"END, RESET":         {appendFrame([]byte{1, 2, 1, 0, 0, 0}, typeReset, Of(streaming.ErrTimeout).AppendTo), streaming.ErrTimeout},
		"packet frame":       {[]byte{1, 2, 6, 0, 0, 0}, ErrProtocol},
		"unknown frame type": {[]byte{1, 2, 200, 0, 0, 0}, ErrProtocol},
	} {
		checkError(t, name, resetError(test.received, 2, nil), test.want)
	}
}

func TestReset(t *testing.T) {
	host, plugin := conns(t)
	host.Write([]byte("last words"))
	host.Abort(streaming.ErrTimeout)
	await(t, "the host's connection to end", host.Done())
	// A writer learns the reason without consuming the reader's data.
	_, err := plugin.Write([]byte("x"))
	checkError(t, "Write after a reset", err, streaming.ErrTimeout)
	got, err := io.ReadAll(plugin)
	checkError(t, "Read after a reset", err, streaming.ErrTimeout)
	if string(got) != "last words" {
		t.Errorf("read %q before the reset, want \"last words\"", got)
	}
	_, err = plugin.Write([]byte("x"))
	checkError(t, "second Write", err, streaming.ErrTimeout)
	checkError(t, "CloseWrite", plugin.CloseWrite(), streaming.ErrTimeout)
	_, err = host.Read(make([]byte, 1))
	checkError(t, "Read after a local reset", err, net.ErrClosed)
}

func TestResetAfterEnd(t *testing.T) {
	host, plugin := conns(t)
	host.CloseWrite()
	if got, err := io.ReadAll(plugin); len(got) > 0 || err != nil {
		t.Fatalf("ReadAll = %q, %v; want no data and no error", got, err)
	}
	host.Reset()
	await(t, "the host's connection to end", host.Done())
	_, err := plugin.Write([]byte("x"))
	checkError(t, "Write after a reset", err, streaming.ErrReset)

	host, plugin = conns(t)
	plugin.CloseWrite()
	io.ReadAll(host)
	plugin.Abort(streaming.ErrRefused)
	checkError(t, "AwaitClose", host.AwaitClose(), streaming.ErrRefused)
}

// TestBroken checks the errors after the process at the other end has died.
func TestBroken(t *testing.T) {
	host, plugin := conns(t)
	plugin.Write([]byte("half"))
	plugin.raw.Close()
	got, err := io.ReadAll(host)
	if string(got) != "half" {
		t.Errorf("data read before the peer died = %q, want \"half\"", got)
	}
	for _, target := range []error{ErrBroken, streaming.ErrReset} {
		checkError(t, "Read", err, target)
	}
	_, err = host.Write([]byte("x"))
	checkError(t, "Write", err, ErrBroken)
}

// fill writes frames until the socket buffer is full, and returns the number of bytes written.
func fill(t *testing.T, c *Conn, frame []byte) (sent int) {
	t.Helper()
	for {
		c.SetWriteDeadline(time.Now().Add(100 * time.Millisecond)) // for each frame, since a busy machine stalls
		n, err := c.Write(frame)
		sent += n
		if err != nil {
			checkError(t, "Write to a full socket", err, os.ErrDeadlineExceeded)
			return sent
		}
	}
}
