package released_test

import (
	"bytes"
	"encoding/json"
	"log/slog"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/datagram"
	"github.com/onelease/onelease/i2p/streaming"
	"github.com/onelease/onelease/i2p/streaming/download"
	"github.com/onelease/onelease/i2p/streaming/streamrecord"
	"github.com/onelease/onelease/test/released/releases"
	"github.com/onelease/onelease/test/released/streamscript"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/goldenfiles"
)

// TestStreamRecords gives each kind of record to an heir, which must reset a page's stream, and continue a download.
func TestStreamRecords(t *testing.T) {
	for _, release := range releases.Since("0.11") {
		var streams map[string]streamscript.Stream
		testkit.Check(t, json.Unmarshal([]byte(goldenfiles.Read(t, release.String()+"/streams/records.json")), &streams))

		for name, want := range map[string]struct {
			generation             uint16
			isReleased, isDownload bool
		}{
			"page":     {},
			"download": {isDownload: true},
			"released": {isDownload: true, isReleased: true},
			"taken":    {isDownload: true, generation: 1},
		} {
			t.Run(release.String()+"/"+name, func(t *testing.T) {
				stream := streams[name]
				record := testkit.Must(streamrecord.Parse(stream.Record))
				if record.Generation != want.generation || record.Released != want.isReleased || record.Peer.Hash().Base32() != stream.Visitor {
					t.Errorf("record = %+v, want %+v and the peer %s", record, want, stream.Visitor)
				}

				synctest.Test(t, func(t *testing.T) {
					rest, isReset := inherit(t, stream)
					var wantRest []byte
					if want.isDownload {
						wantRest = streamscript.File()[stream.Received:]
					}
					if !bytes.Equal(rest, wantRest) || isReset == want.isDownload {
						t.Errorf("the visitor got %d bytes, and a reset = %t; want the last %d of the file, and %t", len(rest), isReset, len(wantRest), !want.isDownload)
					}
				})
			})
		}
	}
}

// An heirLink passes an heir's packets to the test.
type heirLink struct {
	downloads *download.Backend
	packets   chan []byte
}

func (l heirLink) Downloads() *download.Backend { return l.downloads }
func (l heirLink) Heard(*streaming.Remote, any) {}

func (l heirLink) Send(_ *streaming.Remote, _, _ uint16, packet []byte) error {
	l.packets <- bytes.Clone(packet)
	return nil
}

// inherit plays the visitor of a recorded stream, and returns the data that an heir sends until it ends the stream.
func inherit(t *testing.T, stream streamscript.Stream) (rest []byte, isReset bool) {
	keys := testkit.Must(i2p.GenerateKeys())
	link := heirLink{download.NewBackend(streamscript.Duty{}, slog.New(slog.NewTextHandler(t.Output(), nil))), make(chan []byte, 1<<16)}
	heir := testkit.Must(streaming.New(streaming.Config{
		Origin: datagram.Origin{Destination: keys.Destination, Signer: keys},
		Link:   link,
		Save:   func(uint32, []byte) {}, // a Stack without records continues nothing
	}))
	defer time.Sleep(time.Hour) // until the handler and the probes have ended
	defer heir.Close()
	go http.Serve(testkit.Must(heir.Listen(streamscript.Port)), http.HandlerFunc(streamscript.Serve))
	heir.EndOrphans(map[uint32][]byte{stream.ID: stream.Record})

	var ack streaming.Packet
	testkit.Check(t, ack.Parse(stream.Ack))
	timeout := time.After(10 * time.Minute)
	for {
		var p streaming.Packet
		select {
		case encoded := <-link.packets:
			testkit.Check(t, p.Parse(encoded))
		case <-timeout:
			t.Fatalf("the stream hangs after %d bytes", len(rest))
		}

		if p.Flags&streaming.FlagReset != 0 {
			return rest, true
		}
		if p.Seq == ack.AckThrough+1 {
			ack.AckThrough++
			rest = append(rest, p.Payload...)
			if p.Flags&streaming.FlagClose != 0 {
				return rest, false
			}
		}
		heir.Receive(streaming.Inbound{Data: ack.AppendTo(nil), ToPort: streamscript.Port})
	}
}
