package main

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"sync"
	"time"
)

const (
	// maxLine is the maximum length of a relayed line, in bytes.
	maxLine = 400
	// backlog is the number of lines queued for a slow reader before it is disconnected.
	backlog = 100
	// writeTimeout limits the time to write one line. It is long because a stream may stall for
	// minutes while it migrates to another router.
	writeTimeout = 3 * time.Minute
)

// A room relays each visitor's lines to all other visitors.
type room struct {
	mu       sync.Mutex
	visitors map[*visitor]bool
	lastID   int
}

// A visitor is a participant in the room, connected by one stream.
type visitor struct {
	name  string
	conn  net.Conn
	lines chan string
}

// serve accepts visitors until ln is closed. When ctx is canceled, it notifies and disconnects
// them.
func (r *room) serve(ctx context.Context, ln net.Listener) error {
	var handlers sync.WaitGroup
	defer handlers.Wait()
	for {
		conn, err := ln.Accept()
		if err != nil {
			return err
		}
		handlers.Go(func() { r.handle(ctx, conn) })
	}
}

// handle serves one visitor until it disconnects.
func (r *room) handle(ctx context.Context, conn net.Conn) {
	v := r.enter(conn)
	var writing sync.WaitGroup
	writing.Go(v.write)
	stop := context.AfterFunc(ctx, func() { r.leave(v, "the room is closing") })
	lines := bufio.NewScanner(conn)
	lines.Buffer(make([]byte, maxLine), maxLine)
	for lines.Scan() {
		r.broadcast(v, v.name+": "+printable(lines.Text()))
	}
	stop()
	r.leave(v, "bye")
	writing.Wait()
	r.broadcast(v, v.name+" has left")
}

// enter adds a visitor to the room under an anonymous name.
func (r *room) enter(conn net.Conn) *visitor {
	r.mu.Lock()
	r.lastID++
	v := &visitor{fmt.Sprintf("guest-%d", r.lastID), conn, make(chan string, backlog)}
	v.lines <- fmt.Sprintf("you are %s (%d online)", v.name, len(r.visitors)+1)
	r.visitors[v] = true
	r.mu.Unlock()
	r.broadcast(v, v.name+" has joined")
	return v
}

// leave removes v from the room, unless it has already been removed, and sends last as its final
// line.
func (r *room) leave(v *visitor, last string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.visitors[v] {
		r.dropLocked(v, last)
	}
}

// dropLocked removes v from the room. Its writer exits after sending the queued lines.
func (r *room) dropLocked(v *visitor, last string) {
	delete(r.visitors, v)
	select {
	case v.lines <- last:
	default:
	}
	close(v.lines)
}

// broadcast queues line for all visitors except its sender. It drops visitors whose queue is full.
func (r *room) broadcast(from *visitor, line string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for v := range r.visitors {
		if v == from {
			continue
		}
		select {
		case v.lines <- line:
		default:
			r.dropLocked(v, "")
		}
	}
}

// write sends queued lines until v leaves the room. It then closes the stream, which also unblocks
// the reader.
func (v *visitor) write() {
	defer v.conn.Close()
	for line := range v.lines {
		_ = v.conn.SetWriteDeadline(time.Now().Add(writeTimeout))
		if _, err := io.WriteString(v.conn, line+"\n"); err != nil {
			return
		}
	}
}

// printable returns text with control characters replaced by '?'.
func printable(text string) string {
	clean := []rune(text)
	for i, c := range clean {
		if c < ' ' || (c >= 0x7f && c < 0xa0) {
			clean[i] = '?'
		}
	}
	return string(clean)
}
