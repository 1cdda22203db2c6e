package host

import (
	"bytes"
	"context"
	"encoding/binary"
	"log/slog"
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/backend/backendtest"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/datagram"
	"github.com/onelease/onelease/i2p/sam"
	"github.com/onelease/onelease/i2p/sam/affinity"
	"github.com/onelease/onelease/i2p/streaming"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

// FuzzRemotes applies actions of peers, frontends, keys and the application to a Host in any order.
// An input is one configuration byte followed by steps of three bytes: an action and two
// parameters. Nothing may panic, and no stream may remain once all peers are silent.
//
// Seeds with complete dialogues are below. Inputs that have failed are in testdata.
func FuzzRemotes(f *testing.F) {
	switches.SkipUnlessSlow(f)
	for i, s := range dialogues {
		for signMode := range byte(3) {
			f.Add(append([]byte{signMode | byte(i%2)*named}, s...))
		}
	}
	keys := [...]*i2p.Keys{testkit.Keys(f), testkit.Keys(f), testkit.Keys(f)} // for the Host and the peers
	f.Fuzz(func(t *testing.T, input []byte) {
		if len(input) == 0 || len(input) > 3*200 {
			return
		}
		synctest.Test(t, func(t *testing.T) {
			w := newFuzzRig(t, input[0], keys[0])
			for _, k := range keys[1:] {
				w.remotes = append(w.remotes, &fuzzRemote{origin: datagram.Origin{Destination: k.Destination, Signer: k}})
			}
			for _, f := range w.frontends {
				for _, r := range w.remotes {
					f.Name(r.origin.Destination.Base32(), r.origin.Destination)
				}
			}
			w.remotes[1].origin = *backendtest.NewCredentials(t, keys[2]).Permit(time.Hour)
			for steps := input[1:]; len(steps) >= 3; steps = steps[3:] {
				w.step(steps[0], steps[1], steps[2])
				synctest.Wait()
			}
			for _, f := range w.frontends {
				f.Kill()
			}
			w.closeApp()
			time.Sleep(20 * time.Minute)
			if s := w.host.Stats(); s.Faults+s.Streams.Faults != 0 || s.Streams.Open != 0 {
				t.Errorf("%d Host panics, %d stream panics, %d streams left; want 0", s.Faults, s.Streams.Faults, s.Streams.Open)
			}
			w.stop()
		})
	})
}

// Configuration bits: which keys the Host signs with, and whether it shares its Destination.
const (
	delegated = 1 // transient keys from the start
	awaiting  = 2 // transient keys that arrive later
	named     = 4
)

// Actions.
const (
	doSYN = iota
	doData
	doEager
	doAck
	doReply
	doPing
	doGarble
	doWait
	doAccept
	doUse
	doFrontend
	doKeys
	doDial
	doDatagram
	doSendDatagram
	numSteps
)

// dialogues holds seed inputs without their configuration byte.
var dialogues = [][]byte{
	{doSYN, 0, 1, doAccept, 0, 0, doUse, 0, 9, doWait, 1, 0, doAck, 0, 1, doData, 0, 1, doUse, 1, 0, doUse, 2, 0, doAck, 0, 2, doData, 0, 2 | 1<<4},                                   // Java's request within the SYN
	{doSYN, 0, 1, doEager, 0, 1, doEager, 0, 2 | 1<<4, doAccept, 0, 0, doUse, 1, 0, doUse, 0, 3, doWait, 3, 0, doAck, 0, 1},                                                           // a small upload
	{doEager, 0, 1, doEager, 0, 2 | 1<<4, doWait, 4, 0, doSYN, 0, 1, doAccept, 0, 0, doUse, 1, 0, doUse, 3, 0, doWait, 6, 0},                                                          // the SYN arrives late
	{doKeys, 2, 0, doSYN, 0, 1, doWait, 4, 0, doKeys, 0, 0, doSYN, 0, 1, doAccept, 0, 0, doUse, 0, 40, doWait, 8, 0, doUse, 3, 0},                                                     // no delegation at first
	{doSYN, 0, 1, doAccept, 0, 0, doUse, 0, 200, doAck, 0, 1, doWait, 7, 0, doFrontend, 0, 0, doWait, 5, 0, doPing, 8, 1, doWait, 3, 0, doData, 8, 1, doFrontend, 1, 0, doWait, 7, 0}, // the frontend is lost
	{doSYN, 1, 1, doAccept, 0, 0, doWait, 7, 0, doFrontend, 3, 0, doWait, 5, 0, doWait, 5, 0, doPing, 8, 1, doFrontend, 4, 0, doUse, 0, 9, doWait, 7, 0},                              // the frontend drains
	{doDial, 0, 0, doWait, 3, 0, doData, 0, 1, doReply, 0, 1, doData, 0, 1, doUse, 1, 0, doUse, 4, 0, doReply, 0, 1},                                                                  // the Host dials
	{doDatagram, 0, 0, doSendDatagram, 0, 1, doWait, 2, 0, doDatagram, 1, 3, doSendDatagram, 1, 2, doPing, 8, 1, doFrontend, 0, 0, doWait, 7, 0, doPing, 8, 1},                        // datagrams
	{doSYN, 0, 1, doAccept, 0, 0, doUse, 0, 200, doAck, 0, 1, doWait, 1, 0, doAck, 6, 7, doWait, 3, 0, doAck, 4, 0, doAck, 240, 64, doWait, 6, 0, doAck, 0, 7, doWait, 9, 0},          // losses, and a choke
	{doSYN, 0, 1, doAccept, 0, 0, doUse, 0, 1, doAck, 0, 0, doWait, 9, 0, doFrontend, 0, 0, doWait, 6, 0, doUse, 0, 1, doFrontend, 1, 0, doWait, 9, 0},                                // silence
	{doSYN, 0, 1, doSYN, 0, 8, doSYN, 0, 16, doSYN, 0, 32, doSYN, 0, 3, doPing, 0, 0, doGarble, 12, 255, doGarble, 19, 4, doData, 0, 3, doData, 200, 1 << 6, doData, 0, 1 << 5},       // bad packets
}

// A fuzzRig is a Host with everything that the fuzzer can act on.
type fuzzRig struct {
	*rig
	keys        *i2p.Keys
	credentials *backendtest.Credentials // nil if the master key signs
	listener    net.Listener
	packets     net.PacketConn
	remotes     []*fuzzRemote
	conns       []net.Conn
	last        sam.Packet // last packet delivered
	closeApp    func()     // closes the application's listeners and streams
}

// A fuzzRemote is a peer that builds its packets by hand, based on the packets it has received.
type fuzzRemote struct {
	origin datagram.Origin

	mu sync.Mutex // the Host sends while packets are being built
	received
}

// received holds the latest packets that a peer has received.
type received struct {
	newest streaming.Packet // latest stream packet
	dialID uint32           // ID of the last stream that the Host opened to the peer
	ping   []byte
}

func (r *fuzzRemote) last() received {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.received
}

func newFuzzRig(t *testing.T, mode byte, keys *i2p.Keys) *fuzzRig {
	w := &fuzzRig{keys: keys}
	var frontends []*backendtest.Frontend
	for i := range 2 {
		if mode&named != 0 {
			frontends = append(frontends, backendtest.NewShared(keys.Destination, string(rune('a'+i)), bytes.Repeat([]byte{3}, affinity.KeySize)))
		} else {
			frontends = append(frontends, backendtest.NewFrontend(keys.Destination))
		}
	}
	w.rig = newRig(t, 0, func(c *Config) {
		c.Signer, c.Destination = keys, keys.Destination
		c.Logger = slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelError}))
		if mode&(delegated|awaiting) != 0 {
			withCredentials(&w.credentials, t)(c)
		}
		if mode&(delegated|awaiting) == delegated {
			w.credentials.Permit(time.Hour)
		}
		if mode&named != 0 {
			c.Name = "one"
		}
		for i, f := range frontends {
			c.Frontends = append(c.Frontends, Frontend{Name: string(rune('a' + i)), Dial: f.Dial})
		}
	})
	w.rig.keys, w.frontends = keys, frontends
	for _, f := range frontends {
		f.OnSend(w.sent)
	}
	stop := w.rig.stop
	w.stop = func() {
		stop()
		for _, f := range frontends {
			f.Close()
		}
	}
	var err error
	w.listener, err = w.host.Listen(80)
	if err != nil {
		t.Fatal(err)
	}
	w.packets = w.listen(backend.Datagram2, 7)
	w.closeApp = func() {
		w.listener.Close()
		w.packets.Close()
		for _, c := range w.conns {
			c.Close()
		}
	}
	return w
}

// sent passes a packet sent by the Host to its peer.
func (w *fuzzRig) sent(p sam.Packet) {
	for _, r := range w.remotes {
		if r.origin.Destination == p.Peer && p.Protocol == ProtocolStreaming {
			r.receive(bytes.Clone(p.Data))
		}
	}
}

func (r *fuzzRemote) receive(b []byte) {
	r.mu.Lock()
	defer r.mu.Unlock()
	var p streaming.Packet
	switch {
	case p.Parse(b) != nil:
	case p.Flags&streaming.FlagEcho != 0:
		r.ping = b
	case p.SendID == 0:
		r.dialID, r.newest = p.ReceiveID, p
	default:
		r.newest = p
	}
}

// waits lists the durations of doWait.
var waits = [...]time.Duration{
	time.Millisecond, 12 * time.Millisecond, 100 * time.Millisecond, time.Second, 3 * time.Second, 9 * time.Second,
	61 * time.Second, 125 * time.Second, 5 * time.Minute, 11 * time.Minute,
}

func (w *fuzzRig) step(action, a, b byte) {
	r := w.remotes[int(a)%len(w.remotes)]
	switch action % numSteps {
	case doSYN, doData, doEager, doAck, doReply, doPing:
		w.packet(action%numSteps, r, a/2, b)
	case doGarble:
		if len(w.last.Data) > 0 {
			w.last.Data = bytes.Clone(w.last.Data)
			w.last.Data[int(a)%len(w.last.Data)] ^= b
			w.deliver(0, w.last)
		}
	case doWait:
		time.Sleep(waits[int(a)%len(waits)])
	case doAccept:
		if s := w.host.Stats().Streams; s.Accepted > uint64(len(w.conns)) {
			go func() { // may block if the stream was refused
				if c, err := w.listener.Accept(); err == nil {
					w.conns = append(w.conns, c)
				}
			}()
		}
	case doUse:
		if n := len(w.conns); n > 0 {
			applyStreamOp(w.conns[n-1-int(a/8)%n].(*streaming.Stream), a%8, b)
		}
	case doFrontend:
		w.frontend(w.frontends[b%2], a, b)
	case doKeys:
		w.changeKeys(a)
	case doDial:
		go func() {
			ctx, cancel := context.WithTimeout(w.t.Context(), 20*time.Second)
			defer cancel()
			if c, err := w.host.DialContext(ctx, "", r.origin.Destination.Base64()+":80"); err == nil {
				w.conns = append(w.conns, c)
			}
		}()
	case doDatagram:
		remote := backendtest.NewRemote(w.t, w.keys.Destination)
		build := [...]func(uint16, string) sam.Packet{remote.Datagram, remote.Datagram2, remote.Datagram3}[b%3]
		w.deliver(a, build(7, "datagram"))
	case doSendDatagram:
		kind := [...]backend.Kind{backend.Raw, backend.Datagram2, backend.Datagram3}[b%3]
		w.host.SendMessage(Message{Kind: kind, Protocol: uint8(kind), Peer: i2p.NewAddr(r.origin.Destination, 7), Data: []byte("x")}, SendOptions{NoLeaseSet: b > 127})
	}
}

// packet makes a peer send a stream packet. The bits of features select its contents.
func (w *fuzzRig) packet(action byte, r *fuzzRemote, a, features byte) {
	const (
		payload = 1 << (iota + 3)
		closes
		resets
		delays
		noAck
	)
	got := r.last()
	id := 1 + uint32(a)%4
	p := streaming.Packet{SendID: got.newest.ReceiveID, ReceiveID: got.newest.SendID, Seq: uint32(features % 8), AckThrough: got.newest.Seq}
	if action == doSYN || action == doReply || features&payload != 0 || features%8 != 0 {
		p.Payload = make([]byte, 10+100*int(a%16))
	}
	for bit, flag := range map[byte]streaming.Flags{
		closes: streaming.FlagClose, resets: streaming.FlagReset, delays: streaming.FlagDelay, noAck: streaming.FlagNoAck,
	} {
		if features&bit != 0 {
			p.Flags |= flag
		}
	}
	p.Delay = uint16(a) << 9 // a value of 118 or more means choked
	port, hash := uint16(80), w.keys.Destination.Hash()
	switch action {
	case doSYN:
		p.SendID, p.ReceiveID, p.Seq, p.Flags = 0, id, 0, p.Flags|streaming.FlagSync|streaming.FlagFrom|streaming.FlagMaxSize
		p.MaxSize = uint16(a) * 16
		if features&1 != 0 {
			p.NACKs = hash[:]
		}
		port += uint16(features & 2)
	case doEager:
		p.SendID, p.ReceiveID = 0, id
	case doAck:
		p.Seq, p.AckThrough = 0, got.newest.Seq+uint32(features%8)
		for i := range int(a % 8) {
			p.NACKs = binary.BigEndian.AppendUint32(p.NACKs, p.AckThrough-uint32(i*i))
		}
	case doReply:
		p.SendID, p.ReceiveID, p.Seq, p.Flags = got.dialID, id, 0, p.Flags|streaming.FlagSync|streaming.FlagFrom
	case doPing:
		p.SendID, p.Flags = uint32(features), streaming.FlagEcho|streaming.FlagFrom
		if features&1 != 0 && got.ping != nil { // a pong
			var ping streaming.Packet
			ping.Parse(got.ping)
			p = streaming.Packet{ReceiveID: ping.SendID, Flags: streaming.FlagEcho, Payload: ping.Payload}
		}
	}
	b := p.AppendTo(nil)
	if p.Flags&(streaming.FlagSync|streaming.FlagClose|streaming.FlagReset|streaming.FlagFrom) != 0 {
		b, _ = p.AppendSigned(nil, &r.origin)
	}
	w.deliver(a, sam.Packet{FromPort: 5, ToPort: port, Protocol: ProtocolStreaming, Data: b})
}

func (w *fuzzRig) deliver(via byte, p sam.Packet) {
	w.last = p
	w.frontends[via/4%2].Deliver(p)
}

// applyStreamOp performs one application operation on a stream.
func applyStreamOp(c *streaming.Stream, op, size byte) {
	c.SetDeadline(time.Now().Add(time.Millisecond))
	switch op {
	case 0:
		c.Write(make([]byte, 500*int(size)))
	case 1:
		c.Read(make([]byte, 500*int(size)+1))
	case 2:
		c.CloseWrite()
	case 3:
		c.Close()
	case 4:
		c.Reset()
	}
}

func (w *fuzzRig) frontend(f *backendtest.Frontend, action, detail byte) {
	switch action % 8 {
	case 0:
		f.Kill()
	case 1:
		f.Up()
	case 2:
		f.Freeze()
	case 3, 4:
		f.SetDraining(action%8 == 3)
	case 5:
		f.SessionDown()
	case 6:
		f.SetPublished(uint32(detail))
	case 7:
		f.Status(time.Duration(detail)*time.Second, [...]error{nil, sam.ResultCantReachPeer}[detail%2])
	}
}

func (w *fuzzRig) changeKeys(action byte) {
	if w.credentials == nil {
		return
	}
	switch action % 4 {
	case 0:
		w.credentials.Permit(time.Hour)
	case 1:
		w.credentials.Permit(62 * time.Second)
	case 2:
		w.credentials.Set(nil)
	case 3: // the master key is handed over
		w.credentials.Set(&datagram.Origin{Destination: w.keys.Destination, Signer: w.keys})
	}
}
