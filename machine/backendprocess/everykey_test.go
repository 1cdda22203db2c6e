package backendprocess

import (
	"slices"
	"testing"
	"testing/synctest"

	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/internal/tomlconf"
	"github.com/onelease/onelease/internal/tomlkeys"
	"github.com/onelease/onelease/test/testkit"
	ct "github.com/onelease/onelease/test/testkit/clustertest"
)

// TestEveryKeyReachesTheSite fails for a new key until it is found in the assembly.Spec, or listed as none of the site's.
func TestEveryKeyReachesTheSite(t *testing.T) {
	type row struct{ value, path, want string }
	rows := map[string]row{
		"balancers":             {"['b1:7660']", "Cluster.Balancers", "[b1:7660]"},
		"weight":                {"17", "Cluster.Weight", "17"},
		"standby":               {"true", "Cluster.Standby", "true"},
		"one-at-a-time":         {"['east']", "Cluster.OneAtATime", "[east]"},
		"failover-delay":        {"'7m'", "Cluster.FailoverDelay", "7m0s"},
		"sam":                   {"'0.0.0.0:7671'", "Cluster.SAM", "0.0.0.0:7671"},
		"advertise":             {"'east:7671'", "Cluster.Advertise", "east:7671"},
		"hosts":                 {"['hosts.txt']", "Names.Hosts", "[hosts.txt]"},
		"drain-limit":           {"'9m'", "DrainLimit", "9m0s"},
		"allow-shorter-tunnels": {"true", "AllowShorterTunnels", "true"},
		"max-streams":           {"101", "Visitors.MaxStreams", "101"},
		"max-sessions":          {"102", "Visitors.MaxSessions", "102"},
		"max-handshakes":        {"103", "Visitors.MaxHandshakes", "103"},
		"no-path-selection":     {"true", "Visitors.NoPathSelection", "true"},
		"no-load-shedding":      {"true", "Visitors.NoLoadShedding", "true"},
	}
	// These select the identity, the routers and the services, or concern only the process.
	others := []string{"dir", "destination", "keys", "name", "frontend", "own-router", "allow-direct", "service", "plugins", "control"}
	for _, key := range tomlkeys.Keys(Config{}.Address) {
		others = append(others, key.Name)
	}

	synctest.Test(t, func(t *testing.T) {
		dir := ct.New(t, 1, nil).Dir(pki.Backend, "east")
		for _, key := range tomlkeys.Keys(Config{}) {
			row, isListed := rows[key.Name]
			if !isListed {
				if !slices.Contains(others, key.Name) {
					t.Errorf("key %s is new: list it here, with the place where it takes effect", key.Name)
				}
				continue
			}
			d := &Daemon{cfg: Config{Dir: dir}}
			testkit.Check(t, tomlconf.Decode([]byte(key.Name+" = "+row.value), &d.cfg))
			testkit.Check(t, d.buildSpec())
			if got := testkit.Field(d.spec, row.path); got != row.want {
				t.Errorf("%s = %s: %s is %s, want %s", key.Name, row.value, row.path, got, row.want)
			}
		}
	})
}
