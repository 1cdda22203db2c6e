package sambridge

import (
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/sam"
	"github.com/onelease/onelease/i2p/streaming"
)

func readLine(t *testing.T, line string) (*session, onelease.Opening, error) {
	t.Helper()
	var cmd sam.Command
	if err := cmd.Parse([]byte(line)); err != nil {
		t.Fatal(err)
	}
	b := new(Bridge)
	b.cfg.Limits.Streams = 100
	s, o := &session{b: b, options: i2p.Mapping{}}, onelease.Opening{}
	err := s.readOptions(&cmd, &o)
	return s, o, err
}

// TestReadOptions checks that SAM's own options stay in the bridge, streaming options are applied,
// and all others are passed to the routers. A key without a value means true.
func TestReadOptions(t *testing.T) {
	s, o, err := readLine(t, `SESSION CREATE STYLE=STREAM ID=a DESTINATION=TRANSIENT SIGNATURE_TYPE=7 CRYPTO_TYPE=4 sam.udp.port=7655`+
		` i2cp.leaseSetEncType=6,4 inbound.nickname="my app" inbound.allowZeroHop i2cp.dontPublishLeaseSet=`+
		` i2p.streaming.answerPings=FALSE i2p.streaming.inactivityTimeout=60000 i2p.streaming.maxConcurrentStreams=7`)
	if err != nil {
		t.Fatal(err)
	}
	want := i2p.Mapping{
		"i2cp.leaseSetEncType": "6,4", "inbound.nickname": "my app", "inbound.allowZeroHop": "true", "i2cp.dontPublishLeaseSet": "true",
	}
	if !maps.Equal(o.Options, want) {
		t.Errorf("router options = %v, want %v", o.Options, want)
	}
	streams := o.Backend.Streams
	if !s.dontPublish || !streams.NoPongs || streams.IdleTimeout != time.Minute || streams.Limits.Streams != 7 {
		t.Errorf("dontPublish = %v, streams = %+v; want true, no pongs, a 1m idle timeout and 7 streams", s.dontPublish, streams)
	}
}

// TestReadOptionsOfAnyKind checks that the bridge is as lenient as the bridges of both stock
// routers: numbers are clamped to their limits, and malformed values leave the default in place.
func TestReadOptionsOfAnyKind(t *testing.T) {
	s, o, err := readLine(t, "SESSION CREATE i2p.streaming.connectTimeout=soon i2cp.dontPublishLeaseSet=no i2p.streaming.answerPings=True"+
		" i2p.streaming.maxConnsPerHour=many i2p.streaming.maxConnsPerDay=-1 inbound.length=9 outbound.length=-1 inbound.quantity=20"+
		" outbound.quantity= inbound.backupQuantity=none inbound.lengthVariance=-9 outbound.allowZeroHop=True inbound.allowZeroHop=no")
	if err != nil {
		t.Fatal(err)
	}
	want := i2p.Mapping{
		"i2cp.dontPublishLeaseSet": "no", "inbound.length": "7", "outbound.length": "0", "inbound.quantity": "16",
		"inbound.lengthVariance": "-7", "outbound.allowZeroHop": "true", "inbound.allowZeroHop": "false",
	}
	if !maps.Equal(o.Options, want) {
		t.Errorf("router options = %v, want %v", o.Options, want)
	}
	limits := o.Backend.Streams.Limits
	if s.dontPublish || s.connectTime != 0 || o.Backend.Streams.NoPongs || limits.PerHour != 0 || limits.PerDay != -1 {
		t.Errorf("connect timeout = %+v, streams = %+v; want defaults for the malformed values", s.connectTime, o.Backend.Streams)
	}
}

// readCreate returns a session with the options of a SESSION CREATE.
func readCreate(t *testing.T, options string) (*session, onelease.Opening, error) {
	t.Helper()
	b := &Bridge{cfg: Config{Limits: Limits{}.withDefaults()}}
	c := &conn{b: b}
	if err := c.Command.Parse([]byte("SESSION CREATE STYLE=STREAM ID=a DESTINATION=TRANSIENT " + options)); err != nil {
		t.Fatal(err)
	}
	s := newSession(t.Context(), c)
	opening, err := s.read(&c.Command)
	return s, opening, err
}

// TestOptions checks that each option is either applied to the streams or passed to the routers.
func TestOptions(t *testing.T) {
	s, o, err := readCreate(t, `FROM_PORT=5 inbound.length=1 inbound.nickname="a b" i2cp.leaseSetEncType=6,4 i2p.streaming.profile=2 `+
		`i2p.streaming.connectTimeout=5000 i2p.streaming.inactivityTimeout=60000 i2p.streaming.answerPings=false `+
		`i2p.streaming.maxMessageSize=1000 i2p.streaming.maxConcurrentStreams=7 i2p.streaming.maxConnsPerMinute=1 `+
		`i2p.streaming.maxConnsPerHour=2 i2p.streaming.maxConnsPerDay=0 i2p.streaming.maxTotalConnsPerMinute=3 `+
		`i2p.streaming.maxTotalConnsPerHour=4 i2p.streaming.maxTotalConnsPerDay=-1 i2p.streaming.unheardOf=x`)
	if err != nil {
		t.Fatal(err)
	}
	streams := o.Backend.Streams
	limits := streams.Limits
	limits.Allow = nil
	want := streaming.Limits{
		Streams: 7, StreamsPerRemote: 7, PerMinute: 1, PerHour: 2, PerDay: -1, TotalPerMinute: 3, TotalPerHour: 4, TotalPerDay: -1,
	}
	if s.connectTime != 5*time.Second || streams.IdleTimeout != time.Minute || !streams.NoPongs || streams.MaxPayload != 1000 ||
		limits.Backlog != want.Backlog || limits.Streams != want.Streams || limits.StreamsPerRemote != want.StreamsPerRemote ||
		limits.PerMinute != 1 || limits.PerHour != 2 || limits.PerDay != -1 || limits.TotalPerMinute != 3 || limits.TotalPerHour != 4 || limits.TotalPerDay != -1 {
		t.Errorf("connect timeout = %v, streams = %+v; want the values of the options", s.connectTime, streams)
	}
	for name, value := range map[string]string{"inbound.length": "1", "inbound.nickname": "a b", "i2cp.leaseSetEncType": "6,4"} {
		if o.Options[name] != value {
			t.Errorf("option %s = %q, want %q", name, o.Options[name], value)
		}
	}
	if len(o.Options) != 3 {
		t.Errorf("router options = %v, want 3", o.Options)
	}
}

// TestBadAccessList checks that a malformed access list is refused, since it might admit peers that
// it should not.
func TestBadAccessList(t *testing.T) {
	_, _, err := readCreate(t, "i2cp.accessList=abc")
	if sam.ResultOf(err) != sam.ResultI2PError || err == nil || !strings.Contains(err.Error(), "i2cp.accessList") {
		t.Errorf("err = %v, want I2P_ERROR naming i2cp.accessList", err)
	}
}

func TestAccessLists(t *testing.T) {
	listed, other := i2p.Hash{1}, i2p.Hash{2}
	list := "i2cp.accessList=" + i2p.Base64.EncodeToString(listed[:]) + "," + i2p.Hash{3}.Base32()
	for _, tt := range []struct {
		switches      string
		listed, other bool
	}{
		{"", true, true},
		{" i2cp.enableAccessList=true", true, false},
		{" i2cp.enableBlackList=true", false, true},
		{" i2cp.enableBlackList=true i2cp.enableAccessList=true", true, false},
	} {
		_, o, err := readCreate(t, list+tt.switches)
		if err != nil {
			t.Fatal(err)
		}
		allow := o.Backend.Streams.Limits.Allow
		if allow == nil {
			allow = func(i2p.Hash) bool { return true }
		}
		if allow(listed) != tt.listed || allow(other) != tt.other || allow(i2p.Hash{3}) != tt.listed {
			t.Errorf("%q: allow(listed) = %v, allow(other) = %v; want %v, %v", tt.switches, allow(listed), allow(other), tt.listed, tt.other)
		}
	}
}

// TestDontPublish checks that a session with i2cp.dontPublishLeaseSet is not published, and that
// its ACCEPT does not wait for publication.
func TestDontPublish(t *testing.T) {
	inWorld(t, nil, func(w *world) {
		w.session("STYLE=STREAM ID=a i2cp.dontPublishLeaseSet=true")
		start := time.Now()
		w.accept("a")
		if took := time.Since(start); took > time.Second {
			t.Errorf("ACCEPT took %v, want at most 1s", took)
		}
		time.Sleep(time.Minute)
		if _, ok := w.network.Lookup(w.bridge.sessions.find("", "a").Hosted.Keys().Destination.Hash()); ok {
			t.Error("the LeaseSet is in the netDB, want it unpublished")
		}
	})
}
