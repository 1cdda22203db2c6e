package node_test

import (
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/i2cp"
	"github.com/onelease/onelease/i2p/simnet"
	"github.com/onelease/onelease/test/embedded"
	"github.com/onelease/onelease/test/switches"
)

// TestHostingDatesBroughtKeys checks that, just after startup, LeaseSets for imported keys are
// dated as if a previous run had just stopped with `published` ahead of the clock.
func TestHostingDatesBroughtKeys(t *testing.T) {
	inHosting(t, embedded.Config{}, onelease.HostingConfig{}, func(w *hostingFixture) {
		began := time.Now()
		keys, err := i2p.GenerateKeys()
		if err != nil {
			t.Fatal(err)
		}
		imported := w.untilPublished(w.open(onelease.Opening{Keys: keys, Publish: true}))
		fresh := w.untilPublished(w.open(onelease.Opening{Publish: true}))
		generated, err := i2p.GenerateKeys()
		if err != nil {
			t.Fatal(err)
		}
		given := w.untilPublished(w.open(onelease.Opening{Keys: generated, Fresh: true, Publish: true}))
		if clockLead := time.Until(given.Published); clockLead > 10*time.Second {
			t.Errorf("keys marked Fresh: LeaseSet dated %v ahead, want at most 10s", clockLead)
		}
		if clockLead := imported.Published.Sub(began); clockLead < 40*time.Second || clockLead > time.Minute {
			t.Errorf("imported keys: LeaseSet dated %v ahead, want 40s to 1m", clockLead)
		}
		if clockLead := time.Until(fresh.Published); clockLead > 10*time.Second {
			t.Errorf("new keys: LeaseSet dated %v ahead, want at most 10s", clockLead)
		}
	})
}

// offlineKeys returns keys for a Destination whose master key is kept offline.
func offlineKeys(t *testing.T) *i2p.Keys {
	t.Helper()
	keys, err := i2p.GenerateKeys()
	if err != nil {
		t.Fatal(err)
	}
	transient, err := i2p.GenerateKeys()
	if err != nil {
		t.Fatal(err)
	}
	offline, err := i2p.SignOffline(keys, transient.Destination.SigningKey(), time.Now().Add(10*time.Minute))
	if err != nil {
		t.Fatal(err)
	}
	return &i2p.Keys{Destination: keys.Destination, Encryption: keys.Encryption, Signing: transient.Signing, Offline: offline}
}

// TestHostingOfflineKeys checks that offline-signed keys can serve and dial on routers that support
// them.
func TestHostingOfflineKeys(t *testing.T) {
	switches.SkipUnlessLong(t)
	inHosting(t, embedded.Config{Profile: simnet.JavaI2P}, onelease.HostingConfig{}, func(w *hostingFixture) {
		server := w.open(onelease.Opening{Keys: offlineKeys(t), Publish: true})
		serveEcho(t, server, 7)
		client := w.open(onelease.Opening{Keys: offlineKeys(t)})
		if ls := w.untilPublished(server); ls.Offline == nil {
			t.Error("the LeaseSet has no offline signature")
		}
		c := w.dial(client, server, 7)
		defer c.Close()
		if err := checkEcho(c, "hello\n"); err != nil {
			t.Fatal(err)
		}
		select {
		case <-server.Done():
			t.Error("Destination closed before its keys expired")
		case <-time.After(9 * time.Minute):
		}
		<-server.Done()
		if err := server.Close(); err == nil || !strings.Contains(err.Error(), "delegation") {
			t.Errorf("Close = %v, want an error about the expired delegation", err)
		}
	})
}

// TestHostingSignatureTypes checks that keys of every signing type can serve and dial.
func TestHostingSignatureTypes(t *testing.T) {
	types := []i2p.SigType{
		i2p.SigDSASHA1, i2p.SigECDSAP256, i2p.SigECDSAP384, i2p.SigECDSAP521, i2p.SigEd25519, i2p.SigEd25519ph, i2p.SigRedDSAEd25519,
	}
	for _, sigType := range types {
		t.Run(sigType.String(), func(t *testing.T) {
			inHosting(t, embedded.Config{}, onelease.HostingConfig{}, func(w *hostingFixture) {
				keys, err := i2p.GenerateKeysOf(sigType)
				if err != nil {
					t.Fatal(err)
				}
				server := w.open(onelease.Opening{Keys: keys, Publish: true})
				serveEcho(t, server, 7)
				if keys, err = i2p.GenerateKeysOf(sigType); err != nil {
					t.Fatal(err)
				}
				client := w.open(onelease.Opening{Keys: keys})
				w.untilPublished(server)
				c := w.dial(client, server, 7)
				defer c.Close()
				if err := checkEcho(c, "hello\n"); err != nil {
					t.Fatal(err)
				}
			})
		})
	}
}

// TestHostingOptions checks that an application's options reach the routers, with quantities
// divided among the serving routers. Options that Onelease sets itself, and options for a client
// library, are not passed on.
func TestHostingOptions(t *testing.T) {
	inHosting(t, embedded.Config{}, onelease.HostingConfig{}, func(w *hostingFixture) {
		d := w.open(onelease.Opening{Publish: true, Options: i2p.Mapping{
			"inbound.quantity": "5", "outbound.quantity": "2", "inbound.length": "1", "outbound.backupQuantity": "2", "inbound.nickname": "a b",
			"i2cp.messageReliability": "BestEffort", "i2cp.fastReceive": "false", "i2cp.leaseSetEncType": "0", "i2cp.leaseSetType": "3",
			"i2cp.password": "secret", "i2p.streaming.maxWindowSize": "8", "crypto.tagsToSend": "40",
		}})
		w.untilPublished(d)
		for router, want := range map[string]i2p.Mapping{
			"member-1": {
				"inbound.quantity": "3", "outbound.quantity": "2", "inbound.length": "1", "outbound.length": "3", "outbound.backupQuantity": "1",
				"inbound.nickname": "a b", "i2cp.messageReliability": "none", "i2cp.fastReceive": "true", "i2cp.leaseSetEncType": "4",
				"i2cp.leaseSetType": "3", "i2cp.dontPublishLeaseSet": "false", "crypto.tagsToSend": "40",
			},
			"publisher": {
				"inbound.quantity": "2", "outbound.quantity": "2", "inbound.length": "1", "outbound.length": "3",
				"inbound.nickname": "a b", "i2cp.messageReliability": "none", "i2cp.fastReceive": "true", "i2cp.leaseSetEncType": "4",
				"i2cp.leaseSetType": "3", "i2cp.dontPublishLeaseSet": "true", "crypto.tagsToSend": "40",
			},
		} {
			got, ok := w.network.Router(router).Session(d.Keys().Destination.Hash())
			if !ok || !maps.Equal(got, want) {
				t.Errorf("session options on %s = %v\nwant %v", router, got, want)
			}
		}
	})
}

// TestHostingEncryptionTypes checks that the LeaseSet lists those of the requested encryption types
// that the routers support.
func TestHostingEncryptionTypes(t *testing.T) {
	for _, test := range []struct {
		requested, want string
		profile         simnet.Profile
	}{
		{"", "6,4", simnet.I2PD260}, {"5,4,0", "5,4", simnet.I2PD260}, {"4", "4", simnet.I2PD260}, {"6,4", "4", simnet.I2PD259},
	} {
		t.Run(fmt.Sprintf("%q on %s", test.requested, test.profile.Name), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				network := embedded.Start(embedded.Config{Profile: test.profile})
				defer network.Close()
				routers := network.Routers()
				for i := range routers {
					routers[i].Simulated = false // so that they are probed
				}
				hosting, err := onelease.NewHosting(onelease.HostingConfig{Routers: routers, Logger: slog.New(slog.DiscardHandler)})
				if err != nil {
					t.Fatal(err)
				}
				defer hosting.Close()
				options := i2p.Mapping{}
				if test.requested != "" {
					options["i2cp.leaseSetEncType"] = test.requested
				}
				d, err := hosting.Open(t.Context(), onelease.Opening{Publish: true, Options: options})
				if err != nil {
					t.Fatal(err)
				}
				serveEcho(t, d, 7)
				time.Sleep(2 * time.Minute)
				visitor, err := network.Remote().DialContext(t.Context(), "i2p", d.Keys().Destination.Base32()+":7")
				if err == nil {
					err = checkEcho(visitor, "hello\n")
				}
				if err != nil {
					t.Errorf("visitor cannot exchange data: %v", err)
				}
				raw, _ := network.Lookup(d.Keys().Destination.Hash())
				ls, _, err := i2p.ParseLeaseSet2(raw)
				if err != nil {
					t.Fatal(err)
				}
				var types []i2p.CryptoType
				for _, key := range ls.Keys {
					types = append(types, key.Type)
				}
				if got := i2cp.EncryptionTypes(types); got != test.want {
					t.Errorf("LeaseSet in the netDB has encryption types %s, want %s", got, test.want)
				}
			})
		})
	}
}

// TestHostingNeverPublished checks that a Destination with i2cp.dontPublishLeaseSet is never
// published.
func TestHostingNeverPublished(t *testing.T) {
	inHosting(t, embedded.Config{}, onelease.HostingConfig{}, func(w *hostingFixture) {
		d := w.open(onelease.Opening{Publish: true, Options: i2p.Mapping{"i2cp.dontPublishLeaseSet": "true"}})
		d.Publish()
		time.Sleep(2 * time.Minute)
		if _, ok := w.network.Lookup(d.Keys().Destination.Hash()); ok {
			t.Error("Destination is in the netDB despite i2cp.dontPublishLeaseSet")
		}
	})
}

// TestHostingBadOptions checks that Open rejects an option that a router would refuse, names it in
// the error, and opens nothing.
func TestHostingBadOptions(t *testing.T) {
	network := embedded.Start(embedded.Config{})
	defer network.Close()
	hosting, err := onelease.NewHosting(onelease.HostingConfig{Routers: network.Routers(), Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	defer hosting.Close()
	for name, value := range map[string]string{
		"inbound.quantity": "0", "outbound.quantity": "17", "inbound.length": "8", "outbound.length": "three", "inbound.lengthVariance": "-8",
		"inbound.allowZeroHop": "yes", "i2cp.leaseSetType": "5", "i2cp.encryptLeaseSet": "true", "i2cp.leaseSetSecret": "x",
		"i2cp.leaseSetClient.psk.0": "x", "i2cp.leaseSetOption.1": "record", "inbound.nickname": strings.Repeat("x", 256),
	} {
		_, err := hosting.Open(t.Context(), onelease.Opening{Options: i2p.Mapping{name: value}})
		if !errors.Is(err, onelease.ErrOption) || !strings.Contains(err.Error(), name) {
			t.Errorf("Open with %s=%s = %v, want ErrOption naming the option", name, value, err)
		}
	}
	if n := hosting.Destinations(); n != 0 {
		t.Errorf("Destinations() = %d, want 0", n)
	}
}
