package streaming

import (
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/datagram"
	"github.com/onelease/onelease/i2p/streaming/firstdata"
	"github.com/onelease/onelease/test/testkit"
)

const (
	firstGet  = "GET / HTTP/1.1\r\nHost: site\r\n\r\n"
	firstPost = "POST / HTTP/1.1\r\nHost: site\r\n\r\n"
	// visitorsID is the stream ID of a rivalScene's visitor.
	visitorsID = 77
)

// A rivalScene is a backend that may have rivals, and the packets of one visitor.
type rivalScene struct {
	t       *testing.T
	stack   *Stack
	gate    *firstdata.Gate
	visitor datagram.Origin

	mu   sync.Mutex
	read []byte // by the service
	id   uint32 // in the SYN reply
}

func (s *rivalScene) FirstDataGate() *firstdata.Gate { return s.gate }
func (s *rivalScene) Heard(*Remote, any)             {}

func (s *rivalScene) Send(_ *Remote, _, _ uint16, packet []byte) error {
	var p Packet
	testkit.Check(s.t, p.Parse(packet))
	s.mu.Lock()
	defer s.mu.Unlock()
	s.id = p.ReceiveID
	return nil
}

func runRivalScene(t *testing.T, gate *firstdata.Gate, test func(*rivalScene)) {
	synctest.Test(t, func(t *testing.T) {
		s := &rivalScene{t: t, gate: gate, visitor: newOrigin(t, i2p.SigEd25519)}
		s.stack = testkit.Must(New(Config{Origin: newOrigin(t, i2p.SigEd25519), Link: s, Logger: slog.New(slog.DiscardHandler)}))
		defer time.Sleep(time.Hour) // until all probes have ended
		defer s.stack.Close()

		ln := testkit.Must(s.stack.Listen(0))
		go func() {
			conn, err := ln.Accept()
			for buffer := make([]byte, 100); err == nil; {
				var n int
				n, err = conn.Read(buffer)
				s.mu.Lock()
				s.read = append(s.read, buffer[:n]...)
				s.mu.Unlock()
			}
		}()
		test(s)
	})
}

func (s *rivalScene) receive(p Packet) {
	p.ReceiveID = visitorsID
	data := testkit.Must(p.AppendSigned(nil, &s.visitor))
	s.stack.Receive(Inbound{Data: data, Sender: Sender{Hash: s.visitor.Destination.Hash()}})
	time.Sleep(100 * time.Millisecond)
}

// open sends a SYN and further packets that lack the backend's ID. An empty one among those is lost.
func (s *rivalScene) open(payloads ...string) {
	s.receive(Packet{Flags: FlagSync | FlagFrom | FlagNoAck, Payload: []byte(payloads[0])})
	for i, payload := range payloads[1:] {
		if payload != "" {
			s.receive(Packet{Seq: uint32(i + 1), Flags: FlagNoAck, Payload: []byte(payload)})
		}
	}
}

// answer sends a packet with the backend's ID.
func (s *rivalScene) answer(flags Flags) {
	s.mu.Lock()
	id := s.id
	s.mu.Unlock()
	s.receive(Packet{SendID: id, Flags: flags})
}

func (s *rivalScene) expectRead(when, want string) {
	s.t.Helper()
	synctest.Wait()
	s.mu.Lock()
	defer s.mu.Unlock()
	if string(s.read) != want {
		s.t.Errorf("%s, the service has read %q, want %q", when, s.read, want)
	}
}

func TestFirstDataWaitsForTheVisitor(t *testing.T) {
	for name, test := range map[string]struct {
		payloads []string
		early    string // the data that the service gets before the visitor's answer
	}{
		"GET":                     {[]string{firstGet}, firstGet},
		"long GET":                {[]string{firstGet[:20], firstGet[20:]}, firstGet},
		"GET after an empty SYN":  {[]string{"", firstGet}, firstGet},
		"POST":                    {[]string{firstPost}, ""},
		"POST after an empty SYN": {[]string{"", firstPost}, ""},
		"POST after a GET":        {[]string{firstGet, firstPost}, firstGet},
		"POST with a GET as body": {[]string{firstPost, firstGet}, ""},
		"another protocol":        {[]string{"NICK alice\r\n"}, ""},
		"GET of another protocol": {[]string{"GET key\r\n"}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			all := strings.Join(test.payloads, "")
			runRivalScene(t, new(firstdata.Gate), func(s *rivalScene) {
				s.open(test.payloads...)
				s.expectRead("before the answer", test.early)
				s.answer(0)
				s.expectRead("after the answer", all)
			})
			runRivalScene(t, nil, func(s *rivalScene) {
				s.open(test.payloads...)
				s.expectRead("without rivals", all)
			})
		})
	}
}

// TestBodyThatOvertakesItsPost has a body that looks like the beginning of a GET.
func TestBodyThatOvertakesItsPost(t *testing.T) {
	runRivalScene(t, new(firstdata.Gate), func(s *rivalScene) {
		s.open("", "", firstGet[:20])
		s.receive(Packet{Seq: 1, Flags: FlagNoAck, Payload: []byte(firstPost)})
		s.expectRead("before the answer", "")
	})
}

func TestPermitFreesFirstData(t *testing.T) {
	runRivalScene(t, new(firstdata.Gate), func(s *rivalScene) {
		s.open(firstPost)
		visitor := s.visitor.Destination.Hash()
		s.gate.Permit(firstdata.SYN{Peer: visitor, ID: visitorsID + 1})
		s.gate.Permit(firstdata.SYN{ID: visitorsID})
		s.expectRead("after the permits of other streams", "")

		s.gate.Permit(firstdata.SYN{Peer: visitor, ID: visitorsID})
		s.expectRead("after its permit", firstPost)
	})
}

// TestResetFreesNoFirstData has a visitor that has chosen another backend's stream, and resets this one as Java I2P does.
func TestResetFreesNoFirstData(t *testing.T) {
	runRivalScene(t, new(firstdata.Gate), func(s *rivalScene) {
		s.open(firstPost)
		s.answer(FlagReset)
		s.gate.Permit(firstdata.SYN{Peer: s.visitor.Destination.Hash(), ID: visitorsID})
		s.expectRead("after the reset", "")
	})
}

// TestHeldFirstDataOutlastsAnOutage has a visitor whose answer is lost. It would wait for ever if the backend gave up
// as early as for a SYN that may be a replay.
func TestHeldFirstDataOutlastsAnOutage(t *testing.T) {
	runRivalScene(t, new(firstdata.Gate), func(s *rivalScene) {
		s.open(firstPost)
		time.Sleep(time.Minute)
		s.answer(0)
		s.expectRead("after a late answer", firstPost)
	})
}
