package privacy

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/blind"
	"github.com/onelease/onelease/raftstate/ledger"
	"github.com/onelease/onelease/raftstate/statepb"
	"github.com/onelease/onelease/test/testkit"
)

func TestRefusedChanges(t *testing.T) {
	alice := Client{"alice", blind.NewKey().Public()}
	private, full := Settings{blind.X25519, []Client{alice}}, Settings{Auth: blind.PSK}
	for i := range blind.MaxClients {
		full.Clients = append(full.Clients, Client{fmt.Sprint("c", i), blind.NewKey()})
	}
	for want, c := range map[string]struct {
		Settings
		Change
	}{
		"is public":        {Settings{}, Change{Add: &alice}},
		"admits everybody": {Settings{Auth: blind.AddressOnly}, Change{Add: &alice}},
		"not a kind":       {Settings{}, Change{Auth: "yes"}},
		"cannot change":    {private, Change{Auth: blind.AddressOnly}},
		"name is taken":    {private, Change{Add: &Client{"alice", blind.NewKey().Public()}}},
		"same key":         {private, Change{Add: &Client{"bob", alice.Key}}},
		"want a name":      {private, Change{Add: &Client{"Bob Smith", blind.NewKey().Public()}}},
		"not a usable":     {private, Change{Add: &Client{"bob", blind.Key{}}}},
		"no client is":     {private, Change{Revoke: "bob"}},
		"has 63 clients":   {full, Change{Add: &alice}},
	} {
		if got, err := c.With(c.Change); !errors.Is(err, ErrRefused) || !strings.Contains(err.Error(), want) || !got.equal(c.Settings) {
			t.Errorf("error = %v, want a refusal with %q, and no change", err, want)
		}
	}
}

type memoryStore struct{ state *ledger.State }

func (m *memoryStore) State() *ledger.State { return m.state }

func (m *memoryStore) Apply(_ context.Context, cmd *statepb.Command) (result ledger.Result, err error) {
	m.state, result, err = m.state.Apply(1, cmd)
	return result, err
}

// TestStoredList checks that the state hides the clients, that a full list fits into it, and that the
// configuration's list does not undo a revocation.
func TestStoredList(t *testing.T) {
	keys := testkit.Keys(t)
	store, configured := &memoryStore{ledger.New()}, Change{Auth: blind.PSK}
	for i := range blind.MaxClients {
		configured.Initial = append(configured.Initial, Client{fmt.Sprintf("%064d", i), blind.NewKey()})
	}
	testkit.Must(Apply(t.Context(), store, keys, configured))
	if state := testkit.Must(store.State().Encode()); bytes.Contains(state, []byte(configured.Initial[0].Name)) {
		t.Error("the state contains a client's name")
	}
	for _, c := range configured.Initial {
		testkit.Must(Apply(t.Context(), store, keys, Change{Revoke: c.Name}))
	}
	for _, restart := range []Change{configured, {}} {
		if got := testkit.Must(Apply(t.Context(), store, keys, restart)); got.Auth != blind.PSK || len(got.Clients) != 0 {
			t.Errorf("settings after a restart = %v, want psk without clients", got)
		}
	}
}

func TestTakeOptions(t *testing.T) {
	key := blind.NewKey().Base64()
	for text, want := range map[string]string{
		"Type=3":         " [] 0",
		"PrivKey=" + key: " [] 1",
		"Type=5":         "address [] 0",
		"Type=5 AuthType=2 Client.psk.7=Al_B:" + key:  "psk [al_b] 0",
		"Type=5 AuthType=1 PrivKey=" + key:            "x25519 [shared] 1",
		"Type=5 AuthType=1 Client.psk.0=wrong:" + key: "no client is authorised",
		"Type=5 AuthType=2 Client.psk.0=short:abc":    "44 characters",
		"Type=5 AuthType=3":                           "want 0 for no client keys",
	} {
		options := i2p.Mapping{}
		for option := range strings.FieldsSeq(text) {
			name, value, _ := strings.Cut(option, "=")
			options["i2cp.leaseSet"+name] = value
		}
		s, own, err := TakeOptions(options)
		if got := fmt.Sprintln(s.Auth, s.Reply("").GetClients(), len(own), err); !strings.Contains(got, want) {
			t.Errorf("%s: got %s, want %s", text, got, want)
		}
	}
}

func FuzzParseClients(f *testing.F) {
	f.Add("# comment\nalice " + blind.NewKey().Base64() + "\n")
	f.Fuzz(func(t *testing.T, text string) {
		clients, err := ParseClients(text)
		if err == nil && !(Settings{Clients: clients}).equal(Settings{Clients: testkit.Must(ParseClients(FormatClients(clients)))}) {
			t.Error("the list changes when it is formatted and parsed again")
		}
	})
}
