package datamove

import (
	"cmp"
	"context"
	"errors"
	"io"
	"net"

	"github.com/onelease/onelease/internal/dirsync"
)

// A Target is the machine that gets the data.
type Target struct {
	// Begin refuses an Offer, or returns the state directory of each of its Services. Those are changed in place.
	Begin func(context.Context, *Offer) (dirs []string, err error)
	// Try is called once the final data is on the disk.
	Try func(context.Context) error
}

// Receive returns nil once Try has, and the sender has been notified. It passes errors on to the sender, and closes conn.
func Receive(ctx context.Context, conn net.Conn, target Target) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	r := &receiver{Target: target, ctx: ctx, link: newLink(ctx, conn)}
	err := r.run()
	r.closeDirs()

	last := &frame{Done: true}
	if err != nil {
		last = &frame{Err: err.Error()}
	}
	// A close with unread data would reset the connection, and could discard that frame.
	drained := make(chan struct{})
	go func() {
		defer close(drained)
		defer cancel()
		_, _ = io.Copy(io.Discard, patientReader{conn})
	}()
	sendErr := r.link.send(last)
	<-drained
	return cmp.Or(err, sendErr)
}

type receiver struct {
	Target
	ctx  context.Context
	link *link
	dirs []*dirsync.Receiver
}

func (r *receiver) run() error {
	if err := r.begin(); err != nil {
		return err
	}
	for {
		f, err := r.link.receive()
		switch {
		case err != nil:
		case f.Finish:
			return r.finish()
		case f.Sync:
			err = cmp.Or(r.sync(), r.ctx.Err())
			if err == nil {
				err = r.link.send(&frame{Done: true})
			}
		case f.Change == nil || f.Service < 0 || f.Service >= len(r.dirs):
			err = errUnexpected
		default:
			err = r.dirs[f.Service].Apply(f.Change)
		}
		if err != nil {
			return err
		}
	}
}

var errUnexpected = errors.New("the sender has sent an unexpected message")

// begin takes the Offer, and describes the files that are here already.
func (r *receiver) begin() error {
	f, err := r.link.receive()
	if err != nil {
		return err
	}
	if f.Offer == nil {
		return errUnexpected
	}
	paths, err := r.Begin(r.ctx, f.Offer)
	if err != nil {
		return err
	}

	for i, path := range paths {
		dir, err := dirsync.NewReceiver(path)
		if err != nil {
			return err
		}
		r.dirs = append(r.dirs, dir)

		emit := func(c *dirsync.Change) error {
			c = describeFor(f.Version, c)
			if c == nil {
				return nil
			}
			return r.link.send(&frame{Change: c, Service: i})
		}
		if err := dir.Describe(r.ctx, emit); err != nil {
			return err
		}
	}
	return r.link.send(&frame{Done: true, Version: version})
}

func (r *receiver) sync() (err error) {
	for _, dir := range r.dirs {
		err = errors.Join(err, dir.Sync())
	}
	return err
}

func (r *receiver) finish() error {
	if err := r.sync(); err != nil {
		return err
	}
	return r.Try(r.ctx)
}

func (r *receiver) closeDirs() {
	for _, dir := range r.dirs {
		_ = dir.Close() // after a whole pass, no file is open
	}
}
