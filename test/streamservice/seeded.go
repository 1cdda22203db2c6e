package streamservice

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"time"
)

// chunkSize is the number of bytes sent or verified at a time.
const chunkSize = 16 << 10

// ErrBytes is returned when the received data differs from the data sent.
var ErrBytes = errors.New("wrong bytes")

// A Transfer describes the data to transfer.
type Transfer struct {
	Size int64 // bytes
	Seed uint64
	Rate int64 // maximum bytes per second; 0 means unlimited
}

// source returns the infinite byte stream for seed.
func source(seed uint64) io.Reader {
	var key [32]byte
	binary.BigEndian.PutUint64(key[:], seed)
	return rand.NewChaCha8(key)
}

// send writes the bytes to w.
func (t Transfer) send(w io.Writer) error {
	src, buf, start := source(t.Seed), make([]byte, chunkSize), time.Now()
	if t.Rate > 0 { // at least 20 writes per second, for an even pace
		buf = buf[:max(1, min(chunkSize, t.Rate/20))]
	}
	for sent := int64(0); sent < t.Size; {
		part := buf[:min(int64(len(buf)), t.Size-sent)]
		_, _ = src.Read(part) // never fails
		if _, err := w.Write(part); err != nil {
			return fmt.Errorf("after %d of %d bytes sent: %w", sent, t.Size, err)
		}
		sent += int64(len(part))
		if t.Rate > 0 {
			time.Sleep(time.Until(start.Add(time.Duration(float64(sent) / float64(t.Rate) * float64(time.Second)))))
		}
	}
	return nil
}

// receive reads the bytes from r and verifies them.
func (t Transfer) receive(r io.Reader, m *Meter) error {
	src, buf, want := source(t.Seed), make([]byte, chunkSize), make([]byte, chunkSize)
	for got := int64(0); got < t.Size; {
		n, err := r.Read(buf[:min(chunkSize, t.Size-got)])
		m.add(n)
		_, _ = src.Read(want[:n]) // never fails
		if !bytes.Equal(buf[:n], want[:n]) {
			return fmt.Errorf("%w: between %d and %d", ErrBytes, got, got+int64(n))
		}
		got += int64(n)
		if err != nil && got < t.Size {
			return fmt.Errorf("after %d of %d bytes received: %w", got, t.Size, err)
		}
	}
	return nil
}
