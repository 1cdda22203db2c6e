package stock

import (
	"errors"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/i2p/simnet"
)

// TestReadsHybrid checks the probe for post-quantum encryption, which is needed because support
// depends on how the router was built.
func TestReadsHybrid(t *testing.T) {
	without := simnet.I2PD260
	without.Ratchet.Hybrid = false
	faulty := simnet.I2PD260
	faulty.Ratchet.OneHybridReply = true
	for _, test := range []struct {
		name    string
		profile simnet.Profile
		want    error
	}{
		{"i2pd 2.60", simnet.I2PD260, nil}, {"built with an old OpenSSL", without, errNoHybrid}, {"i2pd 2.45", simnet.I2PD245, errNoHybrid},
		{"only its first reply is readable", faulty, errHybridReplies},
		{"Java I2P, which needs no tunnel between the two", simnet.JavaI2P, errLoopback},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				log := slog.New(slog.DiscardHandler)
				network := simnet.New(simnet.Config{Seed: 1, Logger: log})
				defer network.Close()
				router := network.NewRouter(simnet.RouterConfig{Name: "r1", Profile: test.profile})

				began := time.Now()
				err := ReadsHybrid(t.Context(), Address{Dial: router.DialI2CP}, nil, log)
				if !errors.Is(err, test.want) {
					t.Errorf("ReadsHybrid = %v, want %v", err, test.want)
				}
				t.Logf("after %v: %v", time.Since(began), err)
			})
		})
	}
}
