package router

import (
	"context"
	"errors"
	"net/netip"
	"testing"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router/transport"
)

func TestPortsThatJavaRefusesAreRefused(t *testing.T) {
	ip := netip.MustParseAddr("30.1.0.2")
	for port, want := range map[uint16]bool{80: true, 443: true, 7654: true, 8080: true, 9001: true, 1024: false, 9151: false, 23456: false} {
		at := netip.AddrPortFrom(ip, port)
		auto := Config{AutoAddress: true, Listen: []netip.AddrPort{at}}
		if fixed, auto := CheckAddress(at, false), auto.checkExposure(); (fixed != nil) != want || (auto != nil) != want {
			t.Errorf("port %d: CheckAddress = %v, with AutoAddress %v; want an error = %v", port, fixed, auto, want)
		}
		if err := CheckAddress(at, true); err != nil {
			t.Errorf("CheckAddress of port %d in a private network = %v, want no error", port, err)
		}
	}
}

type dialCounter struct {
	transport.Transport
	dials int
}

func (d *dialCounter) Connect(context.Context, *i2p.RouterInfo) error {
	d.dials++
	return nil
}

func TestNoDialsWhileTheAddressMoves(t *testing.T) {
	tcp, moving := new(dialCounter), true
	guarded := guardedDialer{tcp, func() bool { return moving }}
	if err := guarded.Connect(t.Context(), nil); !errors.Is(err, errMoving) || tcp.dials != 0 {
		t.Errorf("Connect while the address moves = %v with %d dials, want errMoving and none", err, tcp.dials)
	}
	moving = false
	if err := guarded.Connect(t.Context(), nil); err != nil || tcp.dials != 1 {
		t.Errorf("Connect after the address has moved = %v with %d dials, want nil and one", err, tcp.dials)
	}
}
