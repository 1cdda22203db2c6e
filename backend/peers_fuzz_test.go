package backend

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

	"github.com/onelease/onelease/backend/backendtest"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/datagram"
	"github.com/onelease/onelease/i2p/sam"
	"github.com/onelease/onelease/i2p/streaming"
	"github.com/onelease/onelease/internal/protocol/affinity"
	"github.com/onelease/onelease/internal/testkit"
)

// FuzzRemotes has remotes, frontends, keys and the application act on a Host in any order.
// An input is a byte that says how the Host is made, and then steps of three bytes: the
// action and two details. Nothing may panic, and when all remotes are silent no stream is left.
//
// Seeds of whole dialogues are below, inputs that failed once in testdata.
func FuzzRemotes(f *testing.F) {
	for i, s := range dialogues {
		for signs := range byte(3) {
			f.Add(append([]byte{signs | byte(i%2)*named}, s...))
		}
	}
	keys := [...]*i2p.Keys{testkit.Keys(f), testkit.Keys(f), testkit.Keys(f)} // of the Host and the remotes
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
			w.end()
			time.Sleep(20 * time.Minute)
			if s := w.host.Stats(); s.Faults+s.Streams.Faults != 0 || s.Streams.Open != 0 {
				t.Errorf("%d panics and %d within streams; %d streams are left", s.Faults, s.Streams.Faults, s.Streams.Open)
			}
			w.stop()
		})
	})
}

// How a Host is made: which keys it signs with, and whether it shares its Destination.
const (
	permitted = 1 // transient keys from the start
	awaiting  = 2 // transient keys that come later
	named     = 4
)

// The steps.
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

// dialogues are inputs without their first byte.
var dialogues = [][]byte{
	{doSYN, 0, 1, doAccept, 0, 0, doUse, 0, 9, doWait, 1, 0, doAck, 0, 1, doData, 0, 1, doUse, 1, 0, doUse, 2, 0, doAck, 0, 2, doData, 0, 2 | 1<<4},                                   // Java's request within the SYN
	{doSYN, 0, 1, doEager, 0, 1, doEager, 0, 2 | 1<<4, doAccept, 0, 0, doUse, 1, 0, doUse, 0, 3, doWait, 3, 0, doAck, 0, 1},                                                           // a small upload
	{doEager, 0, 1, doEager, 0, 2 | 1<<4, doWait, 4, 0, doSYN, 0, 1, doAccept, 0, 0, doUse, 1, 0, doUse, 3, 0, doWait, 6, 0},                                                          // its SYN came late
	{doKeys, 2, 0, doSYN, 0, 1, doWait, 4, 0, doKeys, 0, 0, doSYN, 0, 1, doAccept, 0, 0, doUse, 0, 40, doWait, 8, 0, doUse, 3, 0},                                                     // no permission at first
	{doSYN, 0, 1, doAccept, 0, 0, doUse, 0, 200, doAck, 0, 1, doWait, 7, 0, doFrontend, 0, 0, doWait, 5, 0, doPing, 8, 1, doWait, 3, 0, doData, 8, 1, doFrontend, 1, 0, doWait, 7, 0}, // its frontend is lost
	{doSYN, 1, 1, doAccept, 0, 0, doWait, 7, 0, doFrontend, 3, 0, doWait, 5, 0, doWait, 5, 0, doPing, 8, 1, doFrontend, 4, 0, doUse, 0, 9, doWait, 7, 0},                              // it drains
	{doDial, 0, 0, doWait, 3, 0, doData, 0, 1, doReply, 0, 1, doData, 0, 1, doUse, 1, 0, doUse, 4, 0, doReply, 0, 1},                                                                  // the Host dials
	{doDatagram, 0, 0, doSendDatagram, 0, 1, doWait, 2, 0, doDatagram, 1, 3, doSendDatagram, 1, 2, doPing, 8, 1, doFrontend, 0, 0, doWait, 7, 0, doPing, 8, 1},                        // datagrams
	{doSYN, 0, 1, doAccept, 0, 0, doUse, 0, 200, doAck, 0, 1, doWait, 1, 0, doAck, 6, 7, doWait, 3, 0, doAck, 4, 0, doAck, 240, 64, doWait, 6, 0, doAck, 0, 7, doWait, 9, 0},          // losses, and a choke
	{doSYN, 0, 1, doAccept, 0, 0, doUse, 0, 1, doAck, 0, 0, doWait, 9, 0, doFrontend, 0, 0, doWait, 6, 0, doUse, 0, 1, doFrontend, 1, 0, doWait, 9, 0},                                // silence
	{doSYN, 0, 1, doSYN, 0, 8, doSYN, 0, 16, doSYN, 0, 32, doSYN, 0, 3, doPing, 0, 0, doGarble, 12, 255, doGarble, 19, 4, doData, 0, 3, doData, 200, 1 << 6, doData, 0, 1 << 5},       // bad packets
}

// A fuzzRig is a Host, and all that can be done to it.
type fuzzRig struct {
	*rig
	keys        *i2p.Keys
	credentials *backendtest.Credentials // nil if the Destination's own keys sign
	listener    net.Listener
	packets     net.PacketConn
	remotes     []*fuzzRemote
	conns       []net.Conn
	last        sam.Packet // that came in
	end         func()     // of the application
}

// A fuzzRemote makes its packets by hand, by what it got.
type fuzzRemote struct {
	origin datagram.Origin

	mu sync.Mutex // the Host sends while packets are made
	received
}

// received is what a remote got last.
type received struct {
	newest streaming.Packet // of a stream
	began  uint32           // ID of the Host's last stream to it
	ping   []byte
}

func (r *fuzzRemote) last() received {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.received
}

func newFuzzRig(t *testing.T, how byte, keys *i2p.Keys) *fuzzRig {
	w := &fuzzRig{keys: keys}
	var frontends []*backendtest.Frontend
	for i := range 2 {
		if how&named != 0 {
			frontends = append(frontends, backendtest.NewShared(keys.Destination, string(rune('a'+i)), bytes.Repeat([]byte{3}, affinity.KeySize)))
		} else {
			frontends = append(frontends, backendtest.NewFrontend(keys.Destination))
		}
	}
	w.rig = newRig(t, 0, func(c *Config) {
		c.Signer, c.Destination = keys, keys.Destination
		c.Logger = slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelError}))
		if how&(permitted|awaiting) != 0 {
			withCredentials(&w.credentials, t)(c)
		}
		if how&(permitted|awaiting) == permitted {
			w.credentials.Permit(time.Hour)
		}
		if how&named != 0 {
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
	if w.listener, err = w.host.Listen(80); err != nil {
		t.Fatal(err)
	}
	w.packets = w.listen(Datagram2, 7)
	w.end = func() {
		w.listener.Close()
		w.packets.Close()
		for _, c := range w.conns {
			c.Close()
		}
	}
	return w
}

// sent takes what the Host sends.
func (w *fuzzRig) sent(p sam.Packet) {
	for _, r := range w.remotes {
		if r.origin.Destination == p.Peer && p.Protocol == ProtocolStreaming {
			r.take(bytes.Clone(p.Data))
		}
	}
}

func (r *fuzzRemote) take(b []byte) {
	r.mu.Lock()
	defer r.mu.Unlock()
	var p streaming.Packet
	switch {
	case p.Parse(b) != nil:
	case p.Flags&streaming.FlagEcho != 0:
		r.ping = b
	case p.SendID == 0:
		r.began, r.newest = p.ReceiveID, p
	default:
		r.newest = p
	}
}

// waits are the times that may pass.
var waits = [...]time.Duration{
	time.Millisecond, 12 * time.Millisecond, 100 * time.Millisecond, time.Second, 3 * time.Second, 9 * time.Second,
	61 * time.Second, 125 * time.Second, 5 * time.Minute, 11 * time.Minute,
}

func (w *fuzzRig) step(what, a, b byte) {
	r := w.remotes[int(a)%len(w.remotes)]
	switch what % numSteps {
	case doSYN, doData, doEager, doAck, doReply, doPing:
		w.packet(what%numSteps, r, a/2, b)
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
			go func() { // it may have been refused
				if c, err := w.listener.Accept(); err == nil {
					w.conns = append(w.conns, c)
				}
			}()
		}
	case doUse:
		if n := len(w.conns); n > 0 {
			use(w.conns[n-1-int(a/8)%n].(*streaming.Stream), a%8, b)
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
		make := [...]func(uint16, string) sam.Packet{remote.Datagram, remote.Datagram2, remote.Datagram3}[b%3]
		w.deliver(a, make(7, "datagram"))
	case doSendDatagram:
		kind := [...]Kind{Raw, Datagram2, Datagram3}[b%3]
		w.host.SendMessage(Message{Kind: kind, Protocol: uint8(kind), Peer: i2p.NewAddr(r.origin.Destination, 7), Data: []byte("x")}, SendOptions{NoLeaseSet: b > 127})
	}
}

// packet has a remote send one. The bits of how are what it has.
func (w *fuzzRig) packet(what byte, r *fuzzRemote, a, how byte) {
	const (
		payload = 1 << (iota + 3)
		closes
		resets
		delays
		noAck
	)
	got := r.last()
	id := 1 + uint32(a)%4
	p := streaming.Packet{SendID: got.newest.ReceiveID, ReceiveID: got.newest.SendID, Seq: uint32(how % 8), AckThrough: got.newest.Seq}
	if what == doSYN || what == doReply || how&payload != 0 || how%8 != 0 {
		p.Payload = make([]byte, 10+100*int(a%16))
	}
	for bit, flag := range map[byte]streaming.Flags{
		closes: streaming.FlagClose, resets: streaming.FlagReset, delays: streaming.FlagDelay, noAck: streaming.FlagNoAck,
	} {
		if how&bit != 0 {
			p.Flags |= flag
		}
	}
	p.Delay = uint16(a) << 9 // from 118 on it is choked
	port, hash := uint16(80), w.keys.Destination.Hash()
	switch what {
	case doSYN:
		p.SendID, p.ReceiveID, p.Seq, p.Flags = 0, id, 0, p.Flags|streaming.FlagSync|streaming.FlagFrom|streaming.FlagMaxSize
		p.MaxSize = uint16(a) * 16
		if how&1 != 0 {
			p.NACKs = hash[:]
		}
		port += uint16(how & 2)
	case doEager:
		p.SendID, p.ReceiveID = 0, id
	case doAck:
		p.Seq, p.AckThrough = 0, got.newest.Seq+uint32(how%8)
		for i := range int(a % 8) {
			p.NACKs = binary.BigEndian.AppendUint32(p.NACKs, p.AckThrough-uint32(i*i))
		}
	case doReply:
		p.SendID, p.ReceiveID, p.Seq, p.Flags = got.began, id, 0, p.Flags|streaming.FlagSync|streaming.FlagFrom
	case doPing:
		p.SendID, p.Flags = uint32(how), streaming.FlagEcho|streaming.FlagFrom
		if how&1 != 0 && got.ping != nil { // a pong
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

func (w *fuzzRig) deliver(by byte, p sam.Packet) {
	w.last = p
	w.frontends[by/4%2].Deliver(p)
}

// use is what an application does with a stream.
func use(c *streaming.Stream, how, size byte) {
	c.SetDeadline(time.Now().Add(time.Millisecond))
	switch how {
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

func (w *fuzzRig) frontend(f *backendtest.Frontend, what, detail byte) {
	switch what % 8 {
	case 0:
		f.Kill()
	case 1:
		f.Up()
	case 2:
		f.Freeze()
	case 3, 4:
		f.SetDraining(what%8 == 3)
	case 5:
		f.SessionDown()
	case 6:
		f.SetPublished(uint32(detail))
	case 7:
		f.Status(time.Duration(detail)*time.Second, [...]error{nil, sam.ResultCantReachPeer}[detail%2])
	}
}

func (w *fuzzRig) changeKeys(what byte) {
	if w.credentials == nil {
		return
	}
	switch what % 4 {
	case 0:
		w.credentials.Permit(time.Hour)
	case 1:
		w.credentials.Permit(62 * time.Second)
	case 2:
		w.credentials.Set(nil)
	case 3: // handed over
		w.credentials.Set(&datagram.Origin{Destination: w.keys.Destination, Signer: w.keys})
	}
}
