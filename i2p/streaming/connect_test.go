package streaming

import (
	"context"
	"errors"
	"io"
	"net"
	"slices"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/i2p"
)

func TestRefused(t *testing.T) {
	bubble(t, Config{}, func(t *testing.T, w *wire, a, b *end) {
		start := time.Now()
		_, err := a.Dial(context.Background(), b.remote, 0, 81)
		wantError(t, err, ErrRefused)
		wantError(t, err, syscall.ECONNREFUSED)
		if took := time.Since(start); took > time.Second {
			t.Errorf("refused Dial took %v, want at most 1s", took)
		}
		if s := b.Stats(); s.Refused != 1 || s.Open != 0 || a.Stats().Open != 0 {
			t.Errorf("listener stats = %+v, want Refused 1 and no open streams on either side", s)
		}
	})
}

func TestDialTimesOut(t *testing.T) {
	bubble(t, Config{}, func(t *testing.T, w *wire, a, b *end) {
		w.cut = true
		start := time.Now()
		_, err := a.Dial(context.Background(), b.remote, 0, 80)
		var timeout net.Error
		if !errors.Is(err, ErrTimeout) || !errors.As(err, &timeout) || !timeout.Timeout() || time.Since(start) != time.Minute {
			t.Errorf("Dial = %v after %v, want ErrTimeout after 1m", err, time.Since(start))
		}
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		_, err = a.Dial(ctx, b.remote, 0, 80)
		wantError(t, err, context.DeadlineExceeded)
	})
}

// TestDialGivenUpIsReset checks that the peer receives a reset if its reply arrives after Dial has
// given up.
func TestDialGivenUpIsReset(t *testing.T) {
	bubble(t, Config{}, func(t *testing.T, w *wire, a, b *end) {
		ln, _ := b.Listen(80)
		w.delay = time.Second
		ctx, cancel := context.WithTimeout(context.Background(), 1500*time.Millisecond)
		defer cancel()
		a.Dial(ctx, b.remote, 0, 80)
		conn, _ := ln.Accept()
		_, err := conn.Read(make([]byte, 1))
		wantError(t, err, ErrReset)
	})
}

// TestDataBeforeTheSYN checks that data is not lost if it overtakes the SYN or the SYN reply, or if
// the peer sends it before it has received the SYN reply.
func TestDataBeforeTheSYN(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, e := listening(t, Config{})
		f := newForger(t, e)
		data := func(seq uint32, text string) []byte {
			return (&Packet{ReceiveID: 5, Seq: seq, Flags: FlagNoAck, Payload: []byte(text)}).AppendTo(nil)
		}
		f.receive(data(1, "one "), nil)
		f.receive(f.sign(f.syn(5)), nil)
		f.receive(data(2, "two"), nil)
		st := e.streamsWith(f.remote.Hash)[0]
		got := make([]byte, 7)
		st.SetReadDeadline(time.Now().Add(time.Second))
		if n, err := io.ReadFull(st, got); err != nil {
			t.Errorf("ReadFull = %q, %v; want \"one two\"", got[:n], err)
		}
	})
	uniformBubble(t, Config{}, func(t *testing.T, w *wire, a, b *end) {
		ln, _ := b.Listen(80)
		go func() {
			conn, _ := ln.Accept()
			conn.Write(make([]byte, 10<<10))
		}()
		held := false
		w.drop = func(from *end, p *Packet) bool { // delays the first SYN reply
			if from == b && p.Flags&FlagSync != 0 && !held {
				held = true
				packet := slices.Clone(p.raw)
				time.AfterFunc(200*time.Millisecond, func() { a.Receive(Inbound{Data: packet}) })
				return true
			}
			return false
		}
		start := time.Now()
		st, err := a.Dial(context.Background(), b.remote, 0, 80)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := io.ReadFull(st, make([]byte, 10<<10)); err != nil || time.Since(start) > 400*time.Millisecond {
			t.Errorf("ReadFull = %v after %v, want success within 400ms", err, time.Since(start))
		}
	})
}

// TestSmallUpload checks a small upload whose SYN, data and CLOSE are all sent before the peer has
// our reply. In whichever order they arrive, only lost packets need to be retransmitted.
func TestSmallUpload(t *testing.T) {
	const rto = 9 * time.Second // initial RTO of i2pd and Java I2P
	for name, c := range map[string]struct {
		order []int // arrival order of the SYN, two data packets and the CLOSE
		pause time.Duration
	}{
		"in order":  {[]int{0, 1, 2, 3}, 0},
		"reversed":  {[]int{3, 2, 1, 0}, 0},
		"SYN lost":  {[]int{1, 2, 3, 0}, rto},
		"data late": {[]int{0, 3, 1, 2}, time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				_, e := listening(t, Config{})
				f := newForger(t, e)
				upload := [][]byte{
					f.sign(f.syn(5)),
					(&Packet{ReceiveID: 5, Seq: 1, Flags: FlagNoAck, Payload: []byte("one ")}).AppendTo(nil),
					(&Packet{ReceiveID: 5, Seq: 2, Flags: FlagNoAck, Payload: []byte("two")}).AppendTo(nil),
					f.sign(Packet{ReceiveID: 5, Seq: 3, Flags: FlagNoAck | FlagClose}),
				}
				for i, n := range c.order {
					if i == len(c.order)-1 {
						time.Sleep(c.pause)
					}
					f.receive(upload[n], nil)
				}
				st := e.streamsWith(f.remote.Hash)[0]
				st.SetReadDeadline(time.Now().Add(time.Millisecond))
				if got, err := io.ReadAll(st); string(got) != "one two" || err != nil {
					t.Errorf("ReadAll = %q, %v; want \"one two\"", got, err)
				}
			})
		})
	}
}

// TestEarlyEndsAreSigned checks that a CLOSE or RESET sent before the SYN reply must be signed too.
func TestEarlyEndsAreSigned(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, e := listening(t, Config{})
		f := newForger(t, e)
		f.receive(f.sign(f.syn(5)), nil)
		for _, flags := range []Flags{FlagClose, FlagReset} {
			f.receive((&Packet{ReceiveID: 5, Seq: 1, Flags: flags}).AppendTo(nil), nil)
		}
		if s := e.Stats(); s.Unsigned != 2 || s.Open != 1 {
			t.Errorf("stats = %+v, want Unsigned 2 and Open 1", s)
		}
		f.receive(f.sign(Packet{ReceiveID: 5, Flags: FlagReset}), nil)
		if s := e.Stats(); s.Open != 0 {
			t.Errorf("stats after a signed reset = %+v, want Open 0", s)
		}
	})
}

// TestAnswerBeforeTheSYNReply checks that if the SYN reply to a dialled stream is lost, only the
// reply needs to be retransmitted, not the data that followed it.
func TestAnswerBeforeTheSYNReply(t *testing.T) {
	uniformBubble(t, Config{}, func(t *testing.T, w *wire, a, b *end) {
		const size = 20 << 10
		ln, _ := b.Listen(80)
		seen := map[uint32]bool{}
		w.drop = func(from *end, p *Packet) bool {
			if from != b || (p.Seq == 0 && p.Flags&FlagSync == 0) {
				return false
			}
			retransmitted := seen[p.Seq]
			seen[p.Seq] = true
			if p.Flags&FlagSync != 0 && !retransmitted {
				packet := slices.Clone(p.raw)
				time.AfterFunc(9*time.Second, func() { a.Receive(Inbound{Data: packet}) })
				return true
			}
			return retransmitted
		}
		go func() {
			conn, _ := ln.Accept()
			conn.Write(make([]byte, size))
		}()
		st, err := a.Dial(context.Background(), b.remote, 0, 80)
		if err != nil {
			t.Fatal(err)
		}
		st.SetReadDeadline(time.Now().Add(time.Millisecond))
		if n, err := io.ReadFull(st, make([]byte, size)); err != nil {
			t.Errorf("read %d bytes after the SYN reply, error %v; want all data", n, err)
		}
	})
}

// openStreams sends SYNs for n different streams and returns how many are accepted.
func (f *forger) openStreams(n int, first uint32) int {
	before := f.target.Stats().Accepted
	for i := range n {
		f.receive(f.sign(f.syn(first+uint32(i))), nil)
	}
	return int(f.target.Stats().Accepted - before)
}

func TestLimits(t *testing.T) {
	for _, c := range []struct {
		name    string
		limits  Limits
		want    int
		refused int // additional SYNs, which must be refused
	}{
		{"backlog", Limits{Backlog: 3}, 3, 10},
		{"streams", Limits{Streams: 4}, 4, 10},
		{"per remote", Limits{StreamsPerRemote: 5}, 5, 10},
		{"per minute", Limits{PerMinute: 2}, 2, 10},
		{"per day", Limits{PerHour: 9, PerDay: 6}, 6, 10},
		{"total per hour", Limits{TotalPerHour: 7}, 7, 10},
		{"access list", Limits{Allow: func(i2p.Hash) bool { return false }}, 0, 10},
		{"none", Limits{Backlog: -1, Streams: -1, StreamsPerRemote: -1}, 300, 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				_, e := listening(t, Config{Limits: c.limits})
				if n := newForger(t, e).openStreams(c.want+c.refused, 1); n != c.want {
					t.Errorf("accepted %d streams, want %d", n, c.want)
				}
				if s := e.Stats(); s.Refused != uint64(c.refused) {
					t.Errorf("refused %d streams, want %d", s.Refused, c.refused)
				}
			})
		})
	}
}

// TestClosedStreamsMakeRoom checks that streams that both sides have closed do not count against
// the limit, even if the peer has not acknowledged our CLOSE, and that other streams do.
func TestClosedStreamsMakeRoom(t *testing.T) {
	for _, closes := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			const limit = 5
			_, e := listening(t, Config{Limits: Limits{StreamsPerRemote: limit}})
			f := newForger(t, e)
			f.openStreams(limit, 1)
			for _, st := range e.streamsWith(f.remote.Hash) {
				if closes {
					st.Close()
				}
				f.receive(f.sign(Packet{SendID: st.id, ReceiveID: st.remoteID, Seq: 1, Flags: FlagClose}), nil)
			}
			time.Sleep(time.Second) // our CLOSE is sent and retransmitted
			if n := f.openStreams(limit+1, 100); n != map[bool]int{true: limit, false: 0}[closes] {
				t.Errorf("application closed the first streams = %v: accepted %d more, want the limit if closed and 0 otherwise", closes, n)
			}
		})
	}
}

// TestUnansweredCloseMakesRoom checks the same for a peer that acks our CLOSE and sends none. A stream from
// which the application still reads must count.
func TestUnansweredCloseMakesRoom(t *testing.T) {
	const limit = 5
	for want, end := range map[int]func(*Stream) error{limit: (*Stream).Close, 0: (*Stream).CloseWrite} {
		synctest.Test(t, func(t *testing.T) {
			_, e := listening(t, Config{Limits: Limits{StreamsPerRemote: limit}})
			f := newForger(t, e)
			f.openStreams(limit, 1)
			for _, st := range e.streamsWith(f.remote.Hash) {
				end(st)
				for seq := range uint32(2) { // the SYN reply and the CLOSE
					time.Sleep(time.Second)
					f.receive(f.sign(Packet{SendID: st.id, ReceiveID: st.remoteID, AckThrough: seq}), nil)
				}
			}
			if got := f.openStreams(limit+1, 100); got != want {
				t.Errorf("accepted %d more streams, want %d", got, want)
			}
		})
	}
}

func TestRateLimitsEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, e := listening(t, Config{Limits: Limits{PerMinute: 2}})
		one, two := newForger(t, e), newForger(t, e)
		if a, b := one.openStreams(5, 1), two.openStreams(5, 100); a != 2 || b != 2 {
			t.Errorf("accepted %d and %d streams, want 2 and 2", a, b)
		}
		time.Sleep(time.Minute)
		if n := one.openStreams(5, 10); n != 2 {
			t.Errorf("accepted %d streams a minute later, want 2", n)
		}
	})
}
