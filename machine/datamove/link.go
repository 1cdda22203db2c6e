// Package datamove copies the data of a site's plugins to another machine, over one connection. It stops and starts
// nothing itself, and does not decide which machine serves: DESIGN.md shows its part in a move.
//
//	err := datamove.Send(ctx, conn, source)     // on the machine that has the data
//	err := datamove.Receive(ctx, conn, target)  // on the other
//
// This package is unsupported: any release may change, move or delete it.
package datamove

import (
	"bufio"
	"context"
	"encoding/gob"
	"errors"
	"fmt"
	"net"
	"os"
	"sync"
	"time"

	"github.com/onelease/onelease/backend/trial"
	"github.com/onelease/onelease/internal/dirsync"
	"github.com/onelease/onelease/internal/retry"
)

const (
	// silenceTimeout is how long a side may be silent before the move fails. Each sends a heartbeat however busy it is.
	silenceTimeout    = 10 * time.Second
	heartbeatInterval = time.Second

	bufferSize = 64 << 10
)

// An Offer describes the data before it is sent.
type Offer struct {
	// ID identifies the move that the leader has ordered.
	ID       uint64
	Services []Service
	// Standard is what the plugins achieve on the sending machine.
	Standard trial.Standard
}

// A Service is a plugin whose directory is sent.
type Service struct {
	Name string
	// Program is its checksum.
	Program string
	// Bytes is the room that its files need.
	Bytes int64
	// HasPorts means that it has opened a port.
	HasPorts bool
	// RequiredDir, if set, is the only path at which the links in its directory work.
	RequiredDir string
	// FirstFile is as in plugindata.Record.
	FirstFile string
}

// A frame is one message. The sender's requests are an Offer, and changes followed by Sync or Finish. The receiver
// ends its reply to each with Done. A frame without any field is a heartbeat.
type frame struct {
	Offer        *Offer
	Sync, Finish bool
	Done         bool
	Err          string
	// Version accompanies an Offer, and the Done that answers it. Release 0.13 sends none.
	Version int

	// Change concerns the directory of Offer.Services[Service].
	Change  *dirsync.Change
	Service int
}

// A link is one end of a connection.
type link struct {
	conn    net.Conn
	decoder *gob.Decoder

	mu      sync.Mutex
	out     *bufio.Writer
	encoder *gob.Encoder
}

// newLink sends heartbeats until ctx is canceled, and then closes conn.
func newLink(ctx context.Context, conn net.Conn) *link {
	l := &link{conn: conn, out: bufio.NewWriterSize(conn, bufferSize)}
	l.encoder = gob.NewEncoder(l.out)
	l.decoder = gob.NewDecoder(bufio.NewReaderSize(patientReader{conn}, bufferSize))

	context.AfterFunc(ctx, func() { conn.Close() })
	go func() {
		for retry.Sleep(ctx, heartbeatInterval) && l.send(&frame{}) == nil {
		}
	}()
	return l
}

// A patientReader fails after silenceTimeout without a byte.
type patientReader struct{ conn net.Conn }

func (r patientReader) Read(p []byte) (int, error) {
	_ = r.conn.SetReadDeadline(time.Now().Add(silenceTimeout)) // Read reports a closed connection
	return r.conn.Read(p)
}

// send writes a frame. A change may wait for the next frame of another kind.
func (l *link) send(f *frame) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if err := l.encoder.Encode(f); err != nil || f.Change != nil {
		return err
	}
	return l.out.Flush()
}

// receive returns the next frame but a heartbeat. It returns a frame's Err as an error.
func (l *link) receive() (*frame, error) {
	for {
		f := new(frame)
		switch err := l.decoder.Decode(f); {
		case errors.Is(err, os.ErrDeadlineExceeded):
			return nil, fmt.Errorf("the connection has been silent for %v", silenceTimeout)
		case err != nil:
			return nil, fmt.Errorf("the connection broke: %w", err)
		case f.Err != "":
			return nil, errors.New(f.Err)
		case *f != frame{}:
			return f, nil
		}
	}
}
