package main

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/streaming"
)

const (
	// browserStreams is the number of connections that a browser opens to one port.
	browserStreams = 6
	ackDelay       = 100 * time.Millisecond
	// lingerTime is how long a visitor still receives after a stream has closed.
	lingerTime = 2 * time.Second
	// refused is the error of a stream whose first reply is a reset. bench.py has it too.
	refused = "refused"
)

// loadPage fetches the first file, and if that arrives, the others. It returns the error of each file that it has tried.
func (v *visitor) loadPage(site i2p.Hash, sizes []int, deadline time.Time) []string {
	problems := make([]string, len(sizes))
	problems[0] = v.get(site, sizes[0], deadline)
	if problems[0] != "" {
		return problems[:1]
	}

	var running sync.WaitGroup
	slots := make(chan struct{}, browserStreams)
	for i := 1; i < len(sizes); i++ {
		slots <- struct{}{}
		running.Go(func() {
			problems[i] = v.get(site, sizes[i], deadline)
			<-slots
		})
	}
	running.Wait()
	return problems
}

// get requests a file, and returns its error, or "" once it is complete. The stream is closed in the background.
func (v *visitor) get(site i2p.Hash, size int, deadline time.Time) string {
	if time.Now().After(deadline) {
		return "timeout"
	}
	v.mu.Lock()
	v.active = append(v.active, v)
	v.mu.Unlock()
	done := make(chan string, 1)
	go func() {
		v.stream(site, size, deadline, done)
		time.Sleep(lingerTime)
		v.mu.Lock()
		defer v.mu.Unlock()
		i := slices.Index(v.active, v)
		v.active = slices.Concat(v.active[:i], v.active[i+1:])
	}()
	return <-done
}

func (v *visitor) stream(site i2p.Hash, size int, deadline time.Time, done chan<- string) {
	id, packets := rand.Uint32()|1, make(chan streaming.Packet, 256)
	v.streams.Store(id, packets)
	defer v.streams.Delete(id)
	finish := func(problem string) {
		if done != nil {
			done <- problem
			done = nil
		}
	}
	syn := streaming.Packet{
		ReceiveID: id, NACKs: site[:], MaxSize: 1812, Flags: streaming.FlagSync | streaming.FlagFrom | streaming.FlagMaxSize | streaming.FlagNoAck,
		Payload: fmt.Appendf(nil, "GET /%d HTTP/1.1\r\nHost: %s\r\nConnection: close\r\n\r\n", size, site.Base32()),
	}
	v.send(site, syn)

	ack, received, next := streaming.Packet{ReceiveID: id}, map[uint32]streaming.Packet{}, uint32(0)
	var response []byte
	var ackDue <-chan time.Time
	resend, timeout := time.Tick(resendDelay), time.After(time.Until(deadline))
	for {
		select {
		case <-resend:
			if ack.SendID == 0 {
				v.send(site, syn)
			}
		case <-timeout:
			finish("timeout")
			v.send(site, streaming.Packet{SendID: ack.SendID, ReceiveID: id, Flags: streaming.FlagReset})
			return
		case <-ackDue:
			ackDue, ack.NACKs = nil, nil
			for n := next; n < ack.AckThrough && ack.NACKCount() < streaming.MaxNACKs; n++ {
				if _, ok := received[n]; !ok {
					ack.NACKs = binary.BigEndian.AppendUint32(ack.NACKs, n)
				}
			}
			v.send(site, ack)
		case p := <-packets:
			if p.Flags&streaming.FlagReset != 0 {
				if len(received) == 0 {
					finish(refused)
				} else {
					finish("reset")
				}
				return
			}
			if p.Seq == 0 && p.Flags&streaming.FlagSync == 0 {
				continue
			}
			received[p.Seq], ack.SendID, ack.AckThrough = p, p.ReceiveID, max(ack.AckThrough, p.Seq)
			if ackDue == nil {
				ackDue = time.After(ackDelay)
			}
			for p, ok := received[next]; ok; p, ok = received[next] {
				response, next = append(response, p.Payload...), next+1
				if head, body, ok := bytes.Cut(response, []byte("\r\n\r\n")); ok && !bytes.HasPrefix(head, []byte("HTTP/1.1 200")) {
					finish(fmt.Sprintf("%.12s", head))
				} else if ok && len(body) >= size {
					finish("")
				}
				if p.Flags&streaming.FlagClose != 0 {
					finish("closed early")
					v.send(site, streaming.Packet{SendID: ack.SendID, ReceiveID: id, Seq: 1, AckThrough: p.Seq, Flags: streaming.FlagClose})
					return
				}
			}
		}
	}
}
