// Package firstdata keeps a stream's first data from reaching two services.
//
// A visitor repeats a SYN that gets no reply, and another backend may get the copy. That is how a page fails over, but
// an order must not be carried out twice. A backend therefore holds such data back until the visitor has used the
// stream's ID, or until the owner opens its [Gate]. Package streaming holds the data, and package dispatch is the
// owner's part. DESIGN.md has the reasons.
//
// This package is unsupported: any release may change, move or delete it.
package firstdata

import (
	"bytes"
	"sync/atomic"

	"github.com/onelease/onelease/i2p"
)

// A Kind says whether data may reach several services.
type Kind uint8

const (
	// Unrepeatable is all data that is neither of the other kinds.
	Unrepeatable Kind = iota
	// Page is the whole header of a GET or a HEAD of HTTP/1, and nothing else.
	Page
	// PageStart is the beginning of such a header, with all of its first line.
	PageStart
)

// Classify returns the Kind of a packet's payload.
func Classify(payload []byte) Kind {
	line, _, hasLine := bytes.Cut(payload, []byte("\n"))
	if !hasLine || !isPageRequest(line) {
		return Unrepeatable
	}

	size := 0
	for line := range bytes.Lines(payload) {
		size += len(line)
		endsHeader := string(line) == "\r\n" || string(line) == "\n"
		switch {
		case !endsHeader:
		case size == len(payload):
			return Page
		default: // a body, or another request
			return Unrepeatable
		}
	}
	return PageStart
}

// isPageRequest reports whether line is the request line of a GET or a HEAD. Other protocols have a GET too.
func isPageRequest(line []byte) bool {
	line = bytes.TrimSuffix(line, []byte("\r"))
	isSafe := bytes.HasPrefix(line, []byte("GET ")) || bytes.HasPrefix(line, []byte("HEAD "))
	isHTTP := bytes.HasSuffix(line, []byte(" HTTP/1.1")) || bytes.HasSuffix(line, []byte(" HTTP/1.0"))
	return isSafe && isHTTP
}

// A SYN identifies a stream by its visitor's ID, which is the same on all backends.
type SYN struct {
	Peer i2p.Hash
	ID   uint32
}

// A Link is a streaming.Link whose visitors may reach other backends too.
type Link interface {
	// FirstDataGate returns nil if there are no others.
	FirstDataGate() *Gate
}

// A Gate passes the owner's permits to a backend's streams. The zero value is ready, and is safe for concurrent use.
type Gate struct {
	permit atomic.Pointer[func(SYN)]
}

// Bind sets the function that Permit calls.
func (g *Gate) Bind(permit func(SYN)) { g.permit.Store(&permit) }

// Permit lets a service read the data of a SYN, which no other backend has or will get.
func (g *Gate) Permit(syn SYN) {
	if permit := g.permit.Load(); permit != nil {
		(*permit)(syn)
	}
}
