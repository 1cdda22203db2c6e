package embedded_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/simnet"
	"github.com/onelease/onelease/test/embedded"
)

var hello = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
	fmt.Fprint(w, "hello ", backend.RemoteOf(r.Context()) != nil)
})

// serve runs a Destination on the network until stop is called.
func serve(t *testing.T, network *embedded.Network) (b32 string, stop func()) {
	t.Helper()
	keys, err := i2p.GenerateKeys()
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() {
		done <- onelease.Run(ctx, onelease.Config{
			Keys: keys, Routers: network.Routers(), Service: backend.HTTP(80, hello), Logger: slog.New(slog.DiscardHandler),
		})
	}()
	return keys.Destination.Base32(), func() {
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
	}
}

// fetch requests the page over a new connection.
func fetch(remote *embedded.Remote, b32 string) error {
	client := http.Client{Transport: &http.Transport{DialContext: remote.DialContext, DisableKeepAlives: true}}
	response, err := client.Get("http://" + b32 + "/")
	if err != nil {
		return err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err == nil && string(body) != "hello true" {
		err = fmt.Errorf("unexpected response: %s %q", response.Status, body)
	}
	return err
}

// TestFetch checks that the first request is answered in real time too, and how soon in virtual time.
func TestFetch(t *testing.T) {
	fetchFirst(t)
	synctest.Test(t, func(t *testing.T) {
		if took := fetchFirst(t); took > 10*time.Second {
			t.Errorf("first request took %v, want at most 10s", took)
		}
	})
}

// fetchFirst starts a site, and returns how long its first request takes.
func fetchFirst(t *testing.T) time.Duration {
	network := embedded.Start(embedded.Config{})
	defer network.Close()
	b32, stop := serve(t, network)
	defer stop()
	start := time.Now()
	if err := fetch(network.Remote(), b32); err != nil {
		t.Fatal(err)
	}
	return time.Since(start)
}

// TestNames checks that a configured host name reaches a site on any port, and that an unknown name
// fails.
func TestNames(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := embedded.Start(embedded.Config{Names: []string{"zzz.i2p", "idk.i2p"}})
		defer network.Close()
		client := network.Remote().Client()
		defer client.CloseIdleConnections()
		for _, host := range []string{"zzz.i2p", "idk.i2p:8080"} {
			response, err := client.Get("http://" + host + "/a<b")
			if err != nil {
				t.Fatal(err)
			}
			body, err := io.ReadAll(response.Body)
			response.Body.Close()
			if name, _, _ := strings.Cut(host, ":"); err != nil || !strings.Contains(string(body), name) || !strings.Contains(string(body), "/a&lt;b") {
				t.Errorf("GET %s = %q, %v; want a page with the host name and the escaped path", host, body, err)
			}
		}
		if _, err := client.Get("http://nobody.i2p/"); !errors.Is(err, i2p.ErrInvalid) {
			t.Errorf("GET of an unknown name = %v, want ErrInvalid", err)
		}
	})
}

// TestInBubble checks, in virtual time, that a request succeeds with each router profile, and that
// Config.Slow delays it.
func TestInBubble(t *testing.T) {
	for _, profile := range []simnet.Profile{simnet.I2PD245, simnet.I2PD258, simnet.JavaI2P} {
		for _, slow := range []bool{false, true} {
			t.Run(fmt.Sprint(profile.Name, " slow ", slow), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					network := embedded.Start(embedded.Config{Profile: profile, Slow: slow, Members: 4})
					defer network.Close()
					b32, stop := serve(t, network)
					defer stop()
					start := time.Now()
					remote := network.Remote()
					if err := fetch(remote, b32); err != nil {
						t.Fatal(err)
					}
					t.Logf("the first request took %v", time.Since(start))
					if took := time.Since(start); slow != (took > 10*time.Second) {
						t.Errorf("first request took %v, want over 10s if and only if Slow is set (Slow = %v)", took, slow)
					}
				})
			})
		}
	}
}

func TestPublicProfile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := embedded.Start(embedded.Config{PublicProfile: true})
		defer network.Close()
		b32, stop := serve(t, network)
		defer stop()
		var took []time.Duration
		for range 20 {
			remote := network.Remote()
			for range 2 { // the first request waits for tunnels
				start := time.Now()
				if err := fetch(remote, b32); err != nil {
					t.Fatal(err)
				}
				took = append(took, time.Since(start))
			}
			took = slices.Delete(took, len(took)-2, len(took)-1)
		}
		slices.Sort(took)
		if fastest, slowest := took[0], took[len(took)-1]; took[len(took)/2] < time.Second || slowest < 3*fastest {
			t.Errorf("requests took %v, want seconds and a wide spread", took)
		}
	})
}
