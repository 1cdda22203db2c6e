package setup

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/assembly"
	"github.com/onelease/onelease/balancer/controlplane"
	"github.com/onelease/onelease/balancer/solo"
	"github.com/onelease/onelease/cluster/nodedir"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/cluster/privacy"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/admission"
	"github.com/onelease/onelease/i2p/blind"
	"github.com/onelease/onelease/raftstate"
	"github.com/onelease/onelease/raftstate/ledger"
	"github.com/onelease/onelease/test/released/releases"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/goldenfiles"
)

const (
	blogState = stateDir + "/sites/blog"
	sshTunnel = "\n[ssh]\ntype = server\nhost = 127.0.0.1\nport = 22\nkeys = ssh.dat\n"
)

var (
	friend, stranger = i2p.Hash{1}.Base32(), i2p.Hash{2}.Base32()

	alice        = privacy.Client{Name: "alice", Key: blind.NewKey()}
	aliceOptions = "i2cp.leaseSetType = 5\ni2cp.leaseSetAuthType = 2\ni2cp.leaseSetClient.psk.1 = alice:" + alice.Key.Base64() + "\n"
	bobOption    = "i2cp.leaseSetClient.psk.2 = bob:" + blind.NewKey().Base64() + "\n"
)

// replacing returns an edit of a file.
func replacing(name, old, text string) func(*machine) {
	return func(m *machine) {
		m.wantIn(name, old)
		m.write(name, strings.Replace(m.read(name), old, text, 1), 0o600)
	}
}

func addingSetting(line string) func(*machine) {
	return replacing(configFile, "target =", line+"\ntarget =")
}
func addingOption(lines string) func(*machine) {
	return replacing(tunnelsConf, "# my blog\n", lines+"\n")
}

// storing returns what gives the blog a state, as its unit would.
func storing(change privacy.Change, blocks admission.Blocks) func(*machine) {
	return func(m *machine) {
		store := testkit.Must(solo.Open(m.path(blogState)))
		defer store.Close()
		testkit.Must(store.Apply(m.t.Context(), ledger.SetEpoch(m.keys.Destination.Hash(), 1, "started")))
		testkit.Must(privacy.Apply(m.t.Context(), store, m.keys, change))
		testkit.Check(m.t, assembly.WriteBlocks(m.path(blogState), blocks))
	}
}

// choosing returns what makes the machine "east" of a cluster, whose live copy of the blog is on chosen.
func choosing(chosen string) func(*machine) {
	return func(m *machine) {
		state, id := ledger.New(), pki.NewCluster()
		state.Version = ledger.Version
		state.Destinations[m.keys.Destination.Hash()] = ledger.Destination{Choice: ledger.Choice{Revision: 1, Machines: []string{"east", "west"}, Chosen: chosen}}
		backup := &raftstate.Backup{State: state}
		backup.Cluster = id

		testkit.Check(m.t, os.MkdirAll(m.path(stateDir), 0o700))
		info := nodedir.Info{Cluster: id, Role: "balancer", Name: "east", Address: "10.0.0.1:7660", Destination: m.keys.Destination.Base64()}
		testkit.Check(m.t, info.Write(m.path(stateDir)))
		testkit.Check(m.t, controlplane.RestoreDir(m.path(stateDir), backup))
		time.Sleep(time.Second) // snapshots are named after the time
	}
}

// A handoverCase is one cell of the rows "setup" and "undo" in sitestate's DESIGN.md.
type handoverCase struct {
	name    string
	options string // of the tunnel, at the first setup
	change  func(*machine)
	loss    string // empty if nothing is lost
}

// check checks that a handover is refused, and changes nothing, until its loss is named.
func (c handoverCase) check(m *machine, handOver func(drop ...string) error) {
	c.change(m)
	if c.loss == "" {
		testkit.Check(m.t, handOver())
		return
	}

	before := m.state()
	wantError(m.t, handOver(), "--drop "+c.loss)
	wantError(m.t, handOver("another"), "--drop "+c.loss)
	m.wantState(before, "after a refusal")
	testkit.Check(m.t, handOver(c.loss))
}

func runHandovers(t *testing.T, cases []handoverCase, test func(*machine, handoverCase)) {
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			onMachine(t, func(m *machine) {
				m.write(tunnelsConf, blogTunnel+c.options, 0o600)
				testkit.Check(m.t, m.setUp(Options{}))
				test(m, c)
			})
		})
	}
}

func TestUndoKeepsProtections(t *testing.T) {
	switches.SkipUnlessSlow(t)
	onlyAlice := storing(privacy.Change{Auth: blind.PSK, Initial: []privacy.Client{alice}}, nil)
	runHandovers(t, []handoverCase{
		{"the same protections", aliceOptions + "accesslist = " + friend + "\n", onlyAlice, ""},
		{"private by its file", "", replacing(configFile, "keys =", "private = 'x25519'\nkeys ="), "private"},
		{"private by its state", "", onlyAlice, "private"},
		{"private without a file", "", func(m *machine) {
			onlyAlice(m)
			testkit.Check(m.t, os.Remove(m.path(configFile)))
		}, "private"},
		{"keys required since", "i2cp.leaseSetType = 5\n", replacing(configFile, `"address"`, `"psk"`), "private"},
		{"revoked client", aliceOptions + bobOption, onlyAlice, "clients"},
		{"access list", "", addingSetting("allow = ['" + friend + "']"), "accesslist"},
		{"shorter access list", "accesslist = " + friend + "," + stranger + "\n", replacing(configFile, `"`+stranger+`",`, ""), "accesslist"},
		{"access list in a settings file", "", func(m *machine) {
			m.write(etcDir+"/blog.toml", "allow = ['"+friend+"']\n", 0o600)
			replacing(configFile, "builtin =", "settings-file = 'blog.toml'\nbuiltin =")(m)
		}, "accesslist"},
		{"block list", "", addingSetting("block = ['" + stranger + "']"), "blocks"},
		{"block", "", storing(privacy.Change{}, admission.Blocks{{2}: {}}), "blocks"},
		{"expired block", "", storing(privacy.Change{}, admission.Blocks{{2}: time.Unix(1, 0)}), ""},
		{"limit", "", addingSetting("max-posts = 3"), "max-posts"},
		{"inproxy", "", addingSetting("reject-inproxy = true"), "reject-inproxy"},
		{"names", "", addingSetting("names = ['b32']"), ""},
		{"live copy here", "", choosing("east"), ""},
		{"live copy elsewhere", "", choosing("west"), "one-at-a-time"},
		{"another target", "", replacing(configFile, ":8080", ":8081"), "services"},
		{"another site", "", replacing(configFile, "[[site]]", "[[site]]\nname = 'shop'\nservice = [{builtin = 'echo'}]\n[[site]]"), "sites"},
		{"damaged file", "", replacing(configFile, "[[site]]", "[[site"), "unchecked"},
		{"damaged state", "", func(m *machine) { m.write(blogState+"/"+ledger.SoloFile, "damaged", 0o600) }, "unchecked"},
	}, func(m *machine, c handoverCase) { c.check(m, m.undo) })
}

func TestSetupKeepsProtections(t *testing.T) {
	runHandovers(t, []handoverCase{
		{"the same protections", aliceOptions + "accesslist = " + friend + "\n", func(*machine) {}, ""},
		{"more protections", "", storing(privacy.Change{Auth: blind.PSK}, admission.Blocks{{2}: {}}), ""},
		{"private", "", addingOption(aliceOptions), "private"},
		{"revoked client", aliceOptions + bobOption, replacing(tunnelsConf, bobOption, ""), "clients"},
		{"revoked client in the state", aliceOptions, func(m *machine) {
			storing(privacy.Change{Auth: blind.PSK, Initial: []privacy.Client{alice, {Name: "bob", Key: blind.NewKey()}}}, nil)(m)
			testkit.Check(m.t, os.Remove(m.path(configFile)))
		}, "clients"},
		{"access list", "", addingOption("accesslist = " + friend), "accesslist"},
		{"lower limit", "", replacing(tunnelsConf, "= 7", "= 3"), "streams-per-minute"},
		{"option that Onelease lacks", "", addingOption("explicitPeers = x"), "explicitPeers"},
		{"another target", "", replacing(tunnelsConf, "8080", "8081"), "services"},
	}, func(m *machine, c handoverCase) {
		testkit.Check(m.t, m.undo())
		c.check(m, func(drop ...string) error { return m.setUp(Options{Drop: drop}) })
	})
}

// invited returns a new machine, and the options with which it joins m.
func (m *machine) invited() (*machine, Options) {
	id := pki.NewCluster()
	token := testkit.Must(testkit.Must(pki.NewCA(id)).NewToken(pki.MachineIdentity(id), []string{"10.0.0.1:7660"}, time.Now().Add(time.Hour)))
	content := invitation{Token: token.Text(), Addresses: []string{m.keys.Destination.Base32()}, Config: m.read(configFile)}

	other := newMachine(m.t)
	other.write("/invitation", strings.ReplaceAll(string(testkit.Must(json.Marshal(content))), m.root, other.root), 0o600)
	return other, Options{Cluster: "10.0.0.2:7660", Join: other.path("/invitation")}
}

func TestJoinKeepsProtections(t *testing.T) {
	list := "accesslist = " + friend + "\n"
	runHandovers(t, []handoverCase{
		{"the same protections", list, addingOption(list), ""},
		{"the machine's own tunnel", "", addingOption(list), "accesslist"},
		{"the machine's own file", list, func(m *machine) { testkit.Check(m.t, m.setUp(Options{})) }, "accesslist"},
	}, func(first *machine, c handoverCase) {
		m, o := first.invited()
		m.write(i2pdDir+"/blog.dat", string(first.keys.Bytes()), 0o640)
		c.check(m, func(drop ...string) error {
			o.Drop = drop
			return m.setUp(o)
		})
	})
}

func TestJoinAllowsOtherNames(t *testing.T) {
	runHandovers(t, []handoverCase{
		{"names", "", addingSetting("names = ['b32']"), ""},
		{"a limit", "", addingSetting("max-posts = 3"), "max-posts"},
	}, func(first *machine, c handoverCase) {
		c.change(first)
		m, o := first.invited()
		m.write(i2pdDir+"/blog.dat", string(first.keys.Bytes()), 0o640)
		c.change = func(m *machine) { testkit.Check(m.t, m.setUp(Options{})) }
		c.check(m, func(drop ...string) error {
			o.Drop = drop
			return m.setUp(o)
		})
	})
}

func TestOnlyHTTPIsShared(t *testing.T) {
	const address, target = "10.0.0.1:7660", "tcp://127.0.0.1:22"
	for _, c := range []struct {
		name, tunnels string
		first         Options
		// share is the name with which a joining machine asks for port 22; empty if that stays with i2pd.
		share   string
		refused bool
	}{
		{"beside a web site", blogTunnel + sshTunnel, Options{Cluster: address}, "", false},
		{"shared by the first machine", blogTunnel + sshTunnel, Options{Cluster: address, Share: []string{"ssh"}}, "ssh", false},
		{"taken over before the cluster", sshTunnel + blogTunnel, Options{}, "ssh", false},
		{"alone", sshTunnel, Options{Cluster: address}, "ssh", true},
		{"with the web site's keys", blogTunnel + strings.Replace(sshTunnel, "ssh.dat", "blog.dat", 1), Options{Cluster: address}, "blog", true},
		{"as the main site", "", Options{Proxy: target}, "main", true},
	} {
		t.Run(c.name, func(t *testing.T) {
			onMachine(t, func(first *machine) {
				first.write(i2pdDir+"/ssh.dat", string(testkit.Keys(t).Bytes()), 0o640)
				first.write(tunnelsConf, c.tunnels, 0o600)
				testkit.Check(first.t, first.setUp(c.first))
				testkit.Check(first.t, first.setUp(Options{Cluster: address, Share: c.first.Share}))

				m, o := first.invited()
				if err := m.setUp(o); c.refused {
					wantError(t, err, "--share "+c.share)
				} else if err != nil || strings.Contains(m.read(configFile), target) {
					t.Errorf("join = %v, want a machine that does not forward to %s", err, target)
				}

				m, o = first.invited()
				if c.share == "" {
					first.wantIn(tunnelsConf, sshTunnel)
					o.Share = []string{"ssh"}
					wantError(t, m.setUp(o), "no such site")
					return
				}
				o.Share = []string{c.share}
				testkit.Check(m.t, m.setUp(o))
				m.wantIn(configFile, target)
			})
		})
	}
}

// onEachRelease runs a test with the number of each release that has recorded a machine behind a NAT after
// "setup --cluster", and its invitation.
func onEachRelease(t *testing.T, test func(m *machine, released string)) {
	for _, release := range releases.Since("0.5") {
		t.Run(release.String(), func(t *testing.T) { onMachine(t, func(m *machine) { test(m, release.String()) }) })
	}
}

// restoreReleased replaces the machine's files by those that a release has left.
func (m *machine) restoreReleased(released string) {
	m.root = goldenfiles.Unpack(m.t, released+"/setup")
	m.installPrograms()
	for line := range strings.Lines(goldenfiles.Read(m.t, released+"/setup-links.txt")) {
		paths := strings.Fields(line)
		testkit.Check(m.t, os.Symlink(m.path(paths[1]), m.path(paths[0])))
	}
	m.write(configFile, strings.ReplaceAll(m.read(configFile), `"/`, `"`+m.root+string(filepath.Separator)), 0o640)
	m.write(keysDropIn, strings.ReplaceAll(m.read(keysDropIn), `"-/`, `"-`+m.root+"/"), 0o644)
	for _, name := range []string{"/blog.dat", "/wiki.dat"} {
		testkit.Check(m.t, os.Chmod(m.path(etcDir+name), 0o600)) // the archive does not keep the mode
	}
	testkit.Check(m.t, ignoreMissing(os.Chmod(m.path(etcDir+"/admin.token"), 0o600)))
	*m.units[siteUnit] = unitState{active: true, enabled: true}
	m.units[addressUnit].active = true
}

func TestReleasedMachine(t *testing.T) {
	onEachRelease(t, func(m *machine, released string) {
		m.restoreReleased(released)
		if !testkit.Must(m.Plan(m.t.Context(), Options{Cluster: "127.0.0.1:7660"})).Empty() {
			m.t.Error("the plan of a released machine has changes, want none")
		}

		wantError(m.t, m.undo(), "would be admitted: bob;") // only the cluster's state has the revocation
		testkit.Check(m.t, m.undo("clients"))
		for _, name := range []string{i2pdConf, tunnelsConf} {
			if got, want := m.read(name), m.read(name+backupSuffix); got != want {
				m.t.Errorf("after the undo, %s = %q, want %q", name, got, want)
			}
		}
	})
}

func TestReleasedInvitation(t *testing.T) {
	onEachRelease(t, func(m *machine, released string) {
		content := goldenfiles.Read(m.t, released+"/invitation")
		m.write("/invitation", strings.ReplaceAll(content, etcDir, m.path(etcDir)), 0o600)
		testkit.Check(m.t, m.setUp(Options{Cluster: "10.0.0.2:7660", Join: m.path("/invitation"), Share: []string{"wiki"}}))
		m.wantIn(configFile, `name = "blog"`, "streams-per-minute = 7", `name = "wiki"`, `private = "psk"`)
	})
}
