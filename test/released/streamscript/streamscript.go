// Package streamscript has what the recording of a release's streams shares with the test that continues them.
// The recordings depend on the responses of Serve, so those must not change.
//
//	go http.Serve(listener, http.HandlerFunc(streamscript.Serve))
package streamscript

import (
	"bytes"
	"io"
	"math/rand/v2"
	"net/http"
	"time"
)

// Port is the port of the recorded streams.
const Port = 80

// A Stream is a stream whose backend was lost.
type Stream struct {
	ID     uint32
	Record []byte

	Visitor  string // its b32 address
	Ack      []byte // its last packet
	Received int64  // the bytes of the body that it has
}

// File returns the body of the download.
func File() []byte {
	file := make([]byte, 4<<20)
	rand.NewChaCha8([32]byte{}).Read(file)
	return file
}

// Serve serves File at /file, and a short page elsewhere.
func Serve(w http.ResponseWriter, r *http.Request) {
	if r.URL.Path != "/file" {
		io.WriteString(w, "page")
		return
	}
	w.Header().Set("ETag", `"first"`)
	http.ServeContent(w, r, "file.bin", time.Time{}, bytes.NewReader(File()))
}

// Duty is the download.Duty of a backend that serves, and that has an heir.
type Duty struct{}

// HasHeir returns true.
func (Duty) HasHeir() bool { return true }

// HasLeader returns true.
func (Duty) HasLeader() bool { return true }

// Serves returns true.
func (Duty) Serves(uint16) bool { return true }
