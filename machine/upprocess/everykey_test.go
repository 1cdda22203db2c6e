package upprocess

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/assembly"
	"github.com/onelease/onelease/balancer/solo"
	"github.com/onelease/onelease/cluster/privacy"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/blind"
	"github.com/onelease/onelease/i2p/router"
	"github.com/onelease/onelease/internal/tomlconf"
	"github.com/onelease/onelease/internal/tomlkeys"
	"github.com/onelease/onelease/raftstate/ledger"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/clustertest"
)

// A siteKey is a key of a site with a value, and says where that takes effect.
type siteKey struct {
	name  string
	value string // in TOML
	want  string
	// alone finds the value without a cluster, and inCluster with one. Where one is nil, the key must be refused.
	alone, inCluster probe
}

// A probe reads a value from a running site.
type probe func(*Process, *Site) string

// siteKeys returns all keys of a site, in groups because some exclude each other.
func siteKeys(t *testing.T) map[string][]siteKey {
	keys, friend := testkit.Keys(t), testkit.Keys(t).Destination
	file := func(content string) string { return fmt.Sprintf("%q", testkit.TempFile(t, "file", content, 0o600)) }
	cache := filepath.Join(t.TempDir(), "cache")
	const feed = "http://feed.i2p/hosts.txt"

	everywhere := func(name, value, want string, find probe) siteKey { return siteKey{name, value, want, find, find} }
	limit := func(name, value, path string) siteKey { return everywhere(name, value, value, inSpec(path)) }
	policy := func(name, value, field string) siteKey {
		return siteKey{name, value, value, inSpec("Balancer.Policy." + field), inClusterPolicy(field)}
	}
	session := func(name, value, option string, inCluster probe) siteKey {
		return siteKey{name, value, value, inSpec("Balancer.Session." + option), inCluster}
	}
	service := everywhere("service", `[{name = "mirror", builtin = "echo"}]`, "mirror", func(_ *Process, s *Site) string { return s.set.Status()[0].Name })

	return map[string][]siteKey{
		"common": {
			service,
			everywhere("keys", file(keys.Base64()), keys.Destination.Base32(), func(_ *Process, s *Site) string { return s.running.Host().Destination().Base32() }),
			policy("tunnels", "4", "Tunnels"),
			policy("hops", "2", "Hops"),
			policy("leases", "7", "Leases"),
			policy("select-hops", "true", "SelectHops"),
			policy("gateways", "9", "Gateways"),
			{"weight", "17", "17", nil, inSpec("Cluster.Weight")},
			{"standby", "true", "true", nil, inSpec("Cluster.Standby")},
			everywhere("private", `"psk"`, "psk", inPrivacy(func(p privacy.Settings) string { return string(p.Auth) })),
			everywhere("clients", file("alice "+blind.Key{1}.Base64()), "alice", inPrivacy(firstClient)),
			limit("max-streams", "101", "Backend.Streams.Limits.Streams"),
			limit("max-sessions", "102", "Visitors.MaxSessions"),
			limit("max-handshakes", "103", "Visitors.MaxHandshakes"),
			limit("no-path-selection", "true", "Visitors.NoPathSelection"),
			limit("no-load-shedding", "true", "Backend.Streams.Limits.NoLoadShedding"),
			everywhere("hosts", "["+file("friend.i2p="+friend.Base64())+"]", friend.Base32(), resolves("friend.i2p")),
			everywhere("subscriptions", `["`+feed+`"]`, "["+feed+"]", inSpec("Names.Subscriptions")),
			everywhere("hosts-cache", fmt.Sprintf("%q", cache), cache, inSpec("Names.HostsCache")),
		},
		"others": {
			service,
			session("inbound-length", "4", "inbound.length", inClusterPolicy("Hops")),
			session("outbound-length", "4", "outbound.length", inClusterPolicy("Hops")),
			session("inbound-variance", "1", "inbound.lengthVariance", nil),
			session("outbound-variance", "2", "outbound.lengthVariance", nil),
			policy("inbound-quantity", "6", "Leases"),
			session("outbound-quantity", "8", "outbound.quantity", inClusterPolicy("Tunnels")),
			{"one-at-a-time", `["east", "west"]`, "[east west]", nil, inSpec("Cluster.OneAtATime")},
			{"failover-delay", `"7m"`, fmt.Sprint(int64(7 * time.Minute)), nil, inSpec("Cluster.FailoverDelay")},
		},
		"majority": {
			service,
			{"serve-without-majority", "true", "true", nil, hasCaretaker},
		},
	}
}

// inSpec reads a field of the assembly.Spec that a site runs with.
func inSpec(path string) probe {
	return func(_ *Process, s *Site) string {
		if s.member != nil {
			return testkit.Field(s.member.Site, "spec."+path)
		}
		return testkit.Field(s.node, "site.spec."+path)
	}
}

func hasCaretaker(p *Process, s *Site) string {
	return fmt.Sprint(inSpec("Caretaker.config.HasLeader")(p, s) != "<nil>")
}

// inClusterPolicy reads a field of the site's replicated policy.
func inClusterPolicy(field string) probe {
	return func(p *Process, s *Site) string {
		policy := p.machine.Store().State().Destination(s.member.Destination().Hash()).Policy
		if policy == nil {
			return "no policy"
		}
		return testkit.Field(policy, field)
	}
}

// inPrivacy reads the site's stored privacy settings.
func inPrivacy(read func(privacy.Settings) string) probe {
	return func(p *Process, s *Site) string {
		var state *ledger.State
		if s.member != nil {
			state = p.machine.Store().State()
		} else {
			state = testkit.Must(solo.Read(s.dir))
		}
		settings, err := privacy.Read(s.keys, state)
		if err != nil {
			return err.Error()
		}
		return read(settings)
	}
}

func firstClient(p privacy.Settings) string {
	if len(p.Clients) == 0 {
		return "no client"
	}
	return p.Clients[0].Name
}

func resolves(name string) probe {
	return func(_ *Process, s *Site) string {
		dest, err := s.running.Host().Lookup(context.Background(), name)
		if err != nil {
			return err.Error()
		}
		return dest.Base32()
	}
}

// TestEveryKeyIsListed fails for a new key until TestEveryKeyTakesEffect follows it.
func TestEveryKeyIsListed(t *testing.T) {
	listed := map[string]bool{"name": true} // that test finds its sites by name
	for _, group := range siteKeys(t) {
		for _, key := range group {
			listed[key.name] = key.alone != nil || key.inCluster != nil
		}
	}
	for _, key := range tomlkeys.Keys(SiteConfig{}) {
		if !listed[key.Name] {
			t.Errorf("key %s is new: add it to siteKeys, with the place where it takes effect", key.Name)
		}
	}
}

// TestEveryKeyTakesEffect writes each key into a file, starts the process, and finds the value in the running site.
func TestEveryKeyTakesEffect(t *testing.T) {
	switches.SkipUnlessSlow(t)
	_, network := clustertest.NewLoopbackNetwork(t)
	for group, all := range siteKeys(t) {
		for mode, inCluster := range map[string]bool{"alone": false, "cluster": true} {
			accepted, refused := splitKeys(all, inCluster)
			machine := func(t *testing.T) string {
				text := fmt.Sprintf("dir = %q\nown-router = [{name = 'a', network = %q}]\n", testkit.SocketDir(t), network)
				if inCluster {
					text += fmt.Sprintf("cluster = %q\nname = 'east'\npreset = 'lan'\n", testkit.ReserveAddr(t))
				}
				return text
			}
			const table, echo = "[[site]]\nname = 'blog'\n", "service = [{builtin = 'echo'}]\n"

			t.Run(group+"/"+mode+"/top level", func(t *testing.T) {
				t.Parallel()
				p, err := startFile(t, machine(t)+writeKeys(accepted)+table+echo)
				testkit.Check(t, err)
				findKeys(t, p, MainSite, accepted)
				findKeys(t, p, "blog", slices.DeleteFunc(slices.Clone(accepted), isNotInherited))
			})
			t.Run(group+"/"+mode+"/site table", func(t *testing.T) {
				t.Parallel()
				p, err := startFile(t, machine(t)+table+writeKeys(accepted))
				testkit.Check(t, err)
				findKeys(t, p, "blog", accepted)
			})
			for _, key := range refused {
				t.Run(group+"/"+mode+"/refuses "+key.name, func(t *testing.T) {
					_, err := startFile(t, machine(t)+table+echo+writeKeys([]siteKey{key}))
					if !errors.Is(err, ErrConfig) || !strings.Contains(err.Error(), key.name) {
						t.Errorf("Start = %v, want an ErrConfig that names the key", err)
					}
				})
			}
		}
	}
}

// TestEveryKeyOfALinkedProgram is like TestEveryKeyTakesEffect, for the settings that package machine accepts.
func TestEveryKeyOfALinkedProgram(t *testing.T) {
	switches.SkipUnlessSlow(t)
	network, _ := clustertest.NewLoopbackNetwork(t)
	keys := slices.DeleteFunc(siteKeys(t)["common"], func(key siteKey) bool { return key.name == "service" })
	var s SiteConfig
	testkit.Check(t, tomlconf.Decode([]byte(writeKeys(keys)), &s))
	client := testkit.Must(s.read(false)).Initial[0]
	config := onelease.Config{
		Dir: testkit.SocketDir(t), Keys: testkit.Must(i2p.ReadKeyFile(s.Keys)), Service: clustertest.Page(""), Logger: slog.New(slog.DiscardHandler),
		Routers: []onelease.Router{{Name: "a", Own: &onelease.OwnRouter{Running: testkit.Must(network.Join(t.Context(), "a", router.Config{}))}}},
		Policy:  s.policy(), AllowShorterTunnels: true, Visitors: onelease.Visitors(s.Visitors), Names: onelease.Names(s.Names),
		Private: s.Private, Clients: []onelease.Client{{Name: client.Name, Key: client.Key.Base64()}},
	}
	spec, err := assembly.SpecOf(&config)
	testkit.Check(t, err)
	cluster := ClusterSettings{Cluster: testkit.ReserveAddr(t), Preset: "lan"}
	p, err := StartLinked(t.Context(), Linked{Spec: spec, Routers: config.Routers, ClusterSettings: cluster, ServingSettings: s.ServingSettings})
	testkit.Check(t, err)
	t.Cleanup(func() { p.Close() })
	findKeys(t, p, MainSite, keys)
}

func splitKeys(all []siteKey, inCluster bool) (accepted, refused []siteKey) {
	for _, key := range all {
		if key.probe(inCluster) == nil {
			refused = append(refused, key)
		} else {
			accepted = append(accepted, key)
		}
	}
	return accepted, refused
}

func (k siteKey) probe(inCluster bool) probe {
	if inCluster {
		return k.inCluster
	}
	return k.alone
}

// isNotInherited reports whether a key at the top level applies only to the main site.
func isNotInherited(key siteKey) bool {
	inherited := slices.Concat(tomlkeys.Keys(TunnelSettings{}), tomlkeys.Keys(assembly.Visitors{}))
	return !slices.ContainsFunc(inherited, func(k tomlkeys.Key) bool { return k.Name == key.name })
}

func writeKeys(keys []siteKey) string {
	var text strings.Builder
	for _, key := range keys {
		fmt.Fprintf(&text, "%s = %s\n", key.name, key.value)
	}
	return text.String()
}

// startFile starts a process with the given configuration file, and closes it when the test ends.
func startFile(t *testing.T, text string) (*Process, error) {
	c := Default()
	if _, err := tomlconf.ReadFile(testkit.TempFile(t, "up.toml", text, 0o600), &c); err != nil {
		t.Fatalf("%v in\n%s", err, text)
	}
	c.Logger = slog.New(slog.DiscardHandler)
	p, err := Start(c)
	if err == nil {
		t.Cleanup(func() { p.Close() })
	}
	return p, err
}

// findKeys checks that the keys have taken effect in the named site.
func findKeys(t *testing.T, p *Process, name string, keys []siteKey) {
	t.Helper()
	s, err := p.site(name)
	testkit.Check(t, err)
	inCluster := s.member != nil
	if inCluster {
		testkit.Until(t, "the cluster to have the site's policy", func() bool { return inClusterPolicy("Hops")(p, s) != "no policy" })
	}
	for _, key := range keys {
		if got := key.probe(inCluster)(p, s); got != key.want {
			t.Errorf("site %s: %s = %s arrives as %s, want %s", name, key.name, key.value, got, key.want)
		}
	}
}
