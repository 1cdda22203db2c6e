package streaming

import (
	"errors"
	"testing"
	"time"
)

func TestFullLine(t *testing.T) {
	for name, test := range map[string]struct {
		limits       Limits
		loading      int  // peers with a page in flight
		isLimited    bool // the shared window
		want         error
		wantOverload bool
	}{
		"a busy site":         {Limits{}, 2, false, ErrRefused, true},
		"no load shedding":    {Limits{NoLoadShedding: true}, 2, false, nil, true},
		"one other peer":      {Limits{}, 1, false, nil, false},
		"behind a long queue": {Limits{}, 1, true, ErrRefused, true},
	} {
		t.Run(name, func(t *testing.T) {
			runJamTown(t, test.limits, func(t *testing.T, tn *town, _ *fillingEnd) {
				visiting := tn.regulars(1)[0]
				for range test.loading {
					v := tn.newVisitor()
					tn.wire.set(func() { v.distance = 3 * time.Second })
					tn.get(v, meanPage, false)
				}
				time.Sleep(4 * time.Second)
				if test.isLimited {
					tn.site.crowd.assume(true, 0, 0)
				}

				tn.wire.set(func() { tn.wire.lineFull = true })
				if err := tn.fetch(tn.newVisitor(), 100, pagePatience); !errors.Is(err, test.want) {
					t.Errorf("a new visit returned %v, want %v", err, test.want)
				}
				if got := tn.site.Stats(); got.Overloaded != test.wantOverload || got.LineFull != test.wantOverload {
					t.Errorf("Overloaded = %v and LineFull = %v, want %v", got.Overloaded, got.LineFull, test.wantOverload)
				}
				if err := tn.fetch(visiting, 100, pagePatience); err != nil {
					t.Errorf("a running visit returned %v, want its file", err)
				}

				tn.wire.set(func() { tn.wire.lineFull = false })
				if err := tn.fetch(tn.newVisitor(), 100, pagePatience); err != nil {
					t.Errorf("a new visit on a free line returned %v, want its page", err)
				}
				time.Sleep(overloadMemory)
				if tn.site.Stats().LineFull {
					t.Error("LineFull = true after the line has become free")
				}
			})
		})
	}
}
