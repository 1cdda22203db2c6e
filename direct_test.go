package onelease_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/i2p/router"
)

func TestDirectRouterNeedsConsent(t *testing.T) {
	listed := func(own onelease.OwnRouter) []onelease.Router { return []onelease.Router{{Name: "a", Own: &own}} }
	for name, test := range map[string]struct {
		config    onelease.Config
		isRefused bool
	}{
		"short form":            {onelease.Config{OwnRouter: true}, true},
		"short form, confirmed": {onelease.Config{OwnRouter: true, AllowDirect: true}, false},
		"listed":                {onelease.Config{Routers: listed(onelease.OwnRouter{})}, true},
		"listed, confirmed":     {onelease.Config{Routers: listed(onelease.OwnRouter{AllowDirect: true})}, false},
	} {
		test.config.Dir = t.TempDir()
		_, err := onelease.Start(test.config)

		isRefused := errors.Is(err, router.ErrDirect) && errors.Is(err, onelease.ErrConfig)
		if isRefused != test.isRefused {
			t.Errorf("%s: Start = %v, want ErrDirect and ErrConfig: %v", name, err, test.isRefused)
		}
		// A confirmed router gets as far as the guard that keeps tests off the public network.
		if !isRefused && (err == nil || !strings.Contains(err.Error(), "tests must name a private Network")) {
			t.Errorf("%s: Start = %v, want it to reach the router", name, err)
		}
	}

	if _, err := router.Start(t.Context(), router.Config{Dir: t.TempDir()}); !errors.Is(err, router.ErrDirect) {
		t.Errorf("router.Start = %v, want ErrDirect", err)
	}
}
