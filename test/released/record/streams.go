package main

import (
	"bufio"
	"bytes"
	"context"
	"io"
	"log"
	"log/slog"
	"net/http"
	"os"
	"sync"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/datagram"
	"github.com/onelease/onelease/i2p/streaming"
	"github.com/onelease/onelease/i2p/streaming/download"
	"github.com/onelease/onelease/i2p/streaming/streamrecord"
	"github.com/onelease/onelease/test/released/streamscript"
)

// A side is the site or its visitor, and that side's streaming.Link.
type side struct {
	*streaming.Stack
	origin    datagram.Origin
	downloads *download.Backend
	other     *side
	arrivals  chan streaming.Inbound

	mu          sync.Mutex
	packetsLeft int // further packets are lost
	lastPacket  []byte
	id          uint32 // of its only stream
	record      []byte
}

func newSide(packets int) *side {
	keys := must(i2p.GenerateKeys())
	s := &side{
		origin:      datagram.Origin{Destination: keys.Destination, Signer: keys},
		downloads:   download.NewBackend(streamscript.Duty{}, slog.Default()),
		arrivals:    make(chan streaming.Inbound, 1<<16),
		packetsLeft: packets,
	}
	s.Stack = must(streaming.New(streaming.Config{Origin: s.origin, Link: s, Save: s.save}))
	go func() {
		for in := range s.arrivals {
			s.Receive(in)
		}
	}()
	return s
}

func (s *side) Downloads() *download.Backend { return s.downloads }
func (s *side) Heard(*streaming.Remote, any) {}

func (s *side) Send(_ *streaming.Remote, fromPort, toPort uint16, packet []byte) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.packetsLeft > 0 {
		s.packetsLeft--
		s.lastPacket = bytes.Clone(packet)
		s.other.arrivals <- streaming.Inbound{FromPort: fromPort, ToPort: toPort, Data: bytes.Clone(packet)}
	}
	return nil
}

func (s *side) save(id uint32, record []byte) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.id = id
	s.record = record
}

// recordStreams records a stream in each state in which it can pass to another backend.
func recordStreams() {
	streams := map[string]streamscript.Stream{
		"page":     interrupt("/", false),
		"download": interrupt("/file", false),
		"released": interrupt("/file", true),
	}

	taken := streams["download"]
	record := must(streamrecord.Parse(taken.Record))
	record.Generation++
	taken.Record = record.Bytes()
	streams["taken"] = taken

	check(os.Mkdir("streams", 0o700))
	writeJSON("streams/records.json", streams)
}

// interrupt requests a path from a site that is lost in the middle of a large response.
func interrupt(path string, releases bool) streamscript.Stream {
	site := newSide(700)
	visitor := newSide(1 << 30)
	site.other = visitor
	visitor.other = site
	go http.Serve(must(site.Listen(streamscript.Port)), http.HandlerFunc(streamscript.Serve))

	conn := must(visitor.Dial(context.Background(), streaming.NewRemote(site.origin.Destination), 0, streamscript.Port))
	must(io.WriteString(conn, "GET "+path+" HTTP/1.1\r\nHost: site\r\n\r\n"))
	check(conn.SetReadDeadline(time.Now().Add(20 * time.Second)))
	response := must(http.ReadResponse(bufio.NewReader(conn), nil))
	received, _ := io.Copy(io.Discard, response.Body) // a download ends at the deadline
	if releases {
		site.downloads.Streams().ReleaseDownloads()
	}
	time.Sleep(5 * time.Second) // for the last ack and the last record

	site.mu.Lock()
	defer site.mu.Unlock()
	visitor.mu.Lock()
	defer visitor.mu.Unlock()
	record := must(streamrecord.Parse(site.record))
	if isDownload := len(record.Download) > 0; isDownload != (path == "/file") || record.Released != releases {
		log.Panicf("unexpected record for %s: %+v", path, record)
	}
	return streamscript.Stream{
		ID:       site.id,
		Record:   site.record,
		Visitor:  visitor.origin.Destination.Hash().Base32(),
		Ack:      visitor.lastPacket,
		Received: received,
	}
}
