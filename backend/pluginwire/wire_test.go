package pluginwire

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"syscall"
	"testing"
	"time"

	"github.com/onelease/onelease/backend/pluginpb"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/sam"
	"github.com/onelease/onelease/i2p/streaming"
	"github.com/onelease/onelease/internal/lru"
)

func TestPreface(t *testing.T) {
	want := Preface{Token{1, 2, 31: 3}, Packets, 1 << 40}
	b := want.AppendTo(nil)
	if len(b) != 45 || string(b[:4]) != "OLP1" || b[36] != 3 {
		t.Fatalf("encoded preface = % x, want 45 bytes with magic OLP1 and role 3", b)
	}
	got, err := ReadPreface(bytes.NewReader(b))
	if err != nil || got != want || !got.Token.Equal(want.Token) || got.Token.Equal(Token{}) {
		t.Errorf("ReadPreface = %+v, %v; want %+v", got, err, want)
	}
	if text := fmt.Sprint(want, want.Token); bytes.Contains([]byte(text), []byte("31")) || !bytes.Contains([]byte(text), []byte("(token)")) {
		t.Errorf("formatted preface = %s, want the token redacted", text)
	}
	for name, bad := range map[string][]byte{
		"short":             b[:44],
		"magic":             append([]byte("OLP2"), b[4:]...),
		"signal with ID":    Preface{Role: Terminates, ID: 1}.AppendTo(nil),
		"role":              Preface{Role: 5}.AppendTo(nil),
		"dial with ID":      Preface{Role: Dials, ID: 1}.AppendTo(nil),
		"accept without ID": Preface{Role: Accepts}.AppendTo(nil),
	} {
		if p, err := ParsePreface(bad); err == nil {
			t.Errorf("%s: ParsePreface = %+v, want an error", name, p)
		}
	}
}

func TestAddr(t *testing.T) {
	full := newAddr(t, 80)
	for _, a := range []*i2p.Addr{full, {Hash: full.Hash, Port: 65535}, {Port: 7}, {}} {
		b := AppendAddr([]byte("x"), a)[1:]
		got, n, err := ParseAddr(append(b, "rest"...))
		if err != nil || n != len(b) || *got != *a {
			t.Errorf("ParseAddr(%v) = %v, consumed %d of %d bytes, %v; want the same address", a, got, n, len(b), err)
		}
		for i := range b {
			if _, _, err := ParseAddr(b[:i]); !errors.Is(err, i2p.ErrTruncated) {
				t.Fatalf("ParseAddr of %v truncated to %d bytes: error = %v, want ErrTruncated", a, i, err)
			}
		}
	}
	noHash := AppendAddr(nil, &i2p.Addr{Destination: full.Destination, Port: 80})
	if got, _, err := ParseAddr(noHash); err != nil || *got != *full {
		t.Errorf("ParseAddr of an Addr encoded without its Hash = %v, %v; want the full address", got, err)
	}
	clear(noHash[2:addrKeySize])
	if got, _, err := ParseAddr(noHash); err != nil || *got != *full {
		t.Errorf("ParseAddr with a zero hash = %v, %v; want the full address", got, err)
	}
	forged := AppendAddr(nil, &i2p.Addr{Destination: full.Destination, Hash: i2p.Hash{1}})
	if _, _, err := ParseAddr(forged); !errors.Is(err, i2p.ErrInvalid) {
		t.Errorf("ParseAddr with a mismatched hash: error = %v, want ErrInvalid", err)
	}
}

func TestAddrCache(t *testing.T) {
	var c addrCache
	full := newAddr(t, 80)
	b := AppendAddr(nil, full)
	first, _, err := c.parse(b)
	if err != nil {
		t.Fatal(err)
	}
	for i := range 3 * lru.DefaultSize { // other addresses must not evict one that is in use
		if _, _, err := c.parse(AppendAddr(nil, &i2p.Addr{Hash: i2p.Hash{byte(i), byte(i >> 8), 1}})); err != nil {
			t.Fatal(err)
		}
		if cached, _, err := c.parse(b); cached != first || err != nil {
			t.Fatalf("address was parsed again after %d others, want it cached", i)
		}
	}
	if n := c.recent.Len(); n > 2*lru.DefaultSize {
		t.Errorf("cache holds %d addresses, want at most %d", n, 2*lru.DefaultSize)
	}
	short, _, err := c.parse(AppendAddr(nil, &i2p.Addr{Hash: full.Hash, Port: 80}))
	if err != nil || !short.Destination.IsZero() {
		t.Errorf("parse of an address without a Destination = %v, %v; want no Destination", short, err)
	}
	forged := AppendAddr(nil, full)
	forged[addrFixedSize+3]++
	if _, _, err := c.parse(forged); !errors.Is(err, i2p.ErrInvalid) {
		t.Errorf("parse with a mismatched hash: error = %v, want ErrInvalid", err)
	}
}

func TestCodesAreThoseOfTheProtocol(t *testing.T) {
	if len(pluginpb.ErrorCode_name) != int(CodeConfig)+1 {
		t.Errorf("plugin.proto has %d error codes, want %d", len(pluginpb.ErrorCode_name), CodeConfig+1)
	}
	for code, name := range map[Code]string{
		CodeNone: "NONE", CodeOther: "OTHER", CodePortInUse: "PORT_IN_USE", CodeNoFrontend: "NO_FRONTEND",
		CodeNoSigner: "NO_SIGNER", CodeUnreachable: "UNREACHABLE", CodeRefused: "REFUSED", CodeTimeout: "TIMEOUT",
		CodeReset: "RESET", CodeInvalid: "INVALID", CodeClosed: "CLOSED", CodeConfig: "CONFIG",
	} {
		if got := pluginpb.ErrorCode(code).String(); got != "ERROR_CODE_"+name {
			t.Errorf("code %d is %s, want %s", code, got, name)
		}
	}
}

func TestErrorsCross(t *testing.T) {
	for _, target := range []error{
		streaming.ErrPortInUse, ErrNoSigner, ErrNoFrontend, ErrConfig, sam.ResultKeyNotFound, sam.ResultCantReachPeer, sam.ResultInvalidKey,
		context.DeadlineExceeded, i2p.ErrUnsupported,
		streaming.ErrRefused, streaming.ErrTimeout, streaming.ErrReset, i2p.ErrInvalid, net.ErrClosed,
	} {
		sent := &net.OpError{Op: "dial", Net: i2p.Network, Err: fmt.Errorf("wrapped: %w", target)}
		got, err := ParseError(Of(sent).AppendTo(nil))
		if err != nil {
			t.Fatal(err)
		}
		if !errors.Is(got, target) {
			t.Errorf("error %v was decoded as %v, which does not match it", target, got)
		}
		if got.Text != sent.Err.Error() {
			t.Errorf("error text %q was decoded as %q", sent.Err, got.Text)
		}
	}
	if err := (&Error{Code: CodeReset}); !errors.Is(err, syscall.ECONNRESET) || err.Error() != streaming.ErrReset.Error() {
		t.Errorf("CodeReset without text = %v, want ErrReset's text and ECONNRESET", err)
	}
	for _, err := range []error{context.DeadlineExceeded, streaming.ErrTimeout} {
		if got := Of(err); got.Code != CodeTimeout || !got.Timeout() {
			t.Errorf("Of(%v) = %+v, want CodeTimeout", err, got)
		}
	}
	if CodeOf(nil) != CodeNone || Of(nil) != nil || CodeOf(errors.New("?")) != CodeOther || CodeOf(ErrBroken) != CodeReset {
		t.Error("wrong code for nil, an unknown error or ErrBroken; want CodeNone, CodeOther and CodeReset")
	}
	long := Error{CodeOther, string(bytes.Repeat([]byte("é"), maxError))}
	if b := long.AppendTo(nil); len(b) > maxError {
		t.Errorf("encoded error has %d bytes, want at most %d", len(b), maxError)
	} else if _, err := ParseError(b); err != nil {
		t.Error(err)
	}
}

func TestDialFrame(t *testing.T) {
	b := appendFrame(nil, typeDial, func(b []byte) []byte { return appendDial(b, "a.i2p:80", 1500*time.Millisecond) })
	typ, n, err := parseHeader(b)
	if err != nil || typ != typeDial || n != len(b)-headerSize {
		t.Fatalf("parseHeader = %v, %d, %v; want %v, %d", typ, n, err, typeDial, len(b)-headerSize)
	}
	if address, timeout, err := parseDial(b[headerSize:]); err != nil || address != "a.i2p:80" || timeout != 1500*time.Millisecond {
		t.Errorf("parseDial = %q, %v, %v; want a.i2p:80, 1.5s", address, timeout, err)
	}
}

func FuzzAddr(f *testing.F) {
	f.Add(AppendAddr(nil, newAddr(f, 80)))
	f.Add(AppendAddr(nil, &i2p.Addr{Port: 7}))
	f.Fuzz(func(t *testing.T, b []byte) {
		a, n, err := ParseAddr(b)
		if err != nil {
			return
		}
		if encoded := AppendAddr(nil, a); !bytes.Equal(encoded, b[:n]) && a.Hash != (i2p.Hash{}) {
			t.Errorf("address % x was re-encoded as % x", b[:n], encoded)
		}
	})
}

func FuzzPreface(f *testing.F) {
	f.Add(Preface{Token{1}, Accepts, 7}.AppendTo(nil))
	f.Fuzz(func(t *testing.T, b []byte) {
		if p, err := ParsePreface(b); err == nil && !bytes.Equal(p.AppendTo(nil), b) {
			t.Errorf("preface % x parsed as %+v, which encodes differently", b, p)
		}
	})
}

func FuzzError(f *testing.F) {
	f.Add(Of(streaming.ErrRefused).AppendTo(nil))
	f.Fuzz(func(t *testing.T, b []byte) {
		e, err := ParseError(b)
		if err != nil {
			return
		}
		_ = e.Error()
		if reparsed, err := ParseError(e.AppendTo(nil)); err != nil || reparsed.Code != e.Code {
			t.Errorf("error % x: round trip = %v, %v; want the same code", b, reparsed, err)
		}
	})
}
