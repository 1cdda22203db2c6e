package ratchet

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestWithhold(t *testing.T) {
	const period = time.Minute
	for _, c := range []struct {
		name     string
		meantime func(t *testing.T, visitor, site *side)
		wantTold bool
	}{
		{"during the period", func(t *testing.T, visitor, site *side) {
			site.open(t, visitor.seal(t, 1, Options{}))
		}, false},
		{"silent since the period", func(*testing.T, *side, *side) {
			time.Sleep(2 * period)
		}, false},
		{"heard after the period", func(t *testing.T, visitor, site *side) {
			time.Sleep(2 * period)
			site.open(t, visitor.seal(t, 1, Options{}))
		}, true},
		{"invited", func(_ *testing.T, _, site *side) {
			time.Sleep(time.Second)
			site.All()[0].Invite()
		}, true},
	} {
		for kind, options := range map[string]Options{"notice": {LeaseSet: true}, "handshake": {LeaseSet: true, Renew: true}} {
			t.Run(c.name+"/"+kind, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					visitor, site := established(t, Config{})
					time.Sleep(10 * time.Second)
					site.Withhold(time.Now(), time.Now().Add(period))
					site.publish(t)

					c.meantime(t, visitor, site)
					visitor.open(t, site.seal(t, 2, options))
					if told := visitor.All()[0].LeaseSet().Published.Equal(site.signed.Published); told != c.wantTold {
						t.Errorf("the visitor has the new LeaseSet = %v, want %v", told, c.wantTold)
					}
				})
			})
		}
	}
}
