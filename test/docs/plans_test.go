package docs

import "filippo.io/age"

// drawing is the reason for not comparing an ASCII diagram.
const drawing = "a drawing"

// Setup for a reader who already has a cluster. Its directories are under given/, so that they do
// not collide with those that the page creates. Its routers belong to an embedded network.
const (
	simnet         = "onelease simnet --i2cp 127.0.0.1:7654 --i2cp 127.0.0.1:7664 --i2cp 127.0.0.1:7674"
	makeKey        = "onelease key generate site.dat"
	passphrase     = "correct horse battery"
	makePassphrase = "(umask 077 && echo " + passphrase + " > passphrase)"
)

// cluster starts a balancer. Its keys are encrypted with an age identity, because a passphrase
// takes seconds to process while other pages run in parallel.
var cluster = []string{
	simnet,
	"onelease key generate given.dat",
	"mkdir -p given /var/lib/onelease /etc/onelease /run/onelease",
	"(umask 077; echo " + newAgeIdentity() + " > given/secret)",
	"onelease cluster init --dir given/b1 --name b1 --address 127.0.0.1:7666 --keys given.dat --identity-file given/secret",
	"onelease balancer --dir given/b1 --identity-file given/secret",
}

// newAgeIdentity returns a new age identity.
func newAgeIdentity() string {
	//lint:ignore SA1019 operators have such identities, and they must keep working
	id, err := age.GenerateX25519Identity()
	if err != nil {
		panic(err)
	}
	return id.String()
}

// joinCommands returns the commands that create a node's directory by joining the cluster.
func joinCommands(role, name, dir string) []string {
	return []string{
		"onelease cluster invite --dir given/b1 --role " + role + " --name " + name + " > given/token",
		"onelease cluster join --dir " + dir + " --token-file given/token",
	}
}

// siteSettings returns a command that writes the site plugin's settings to path.
func siteSettings(path string) string {
	return `printf 'root = "/srv"\n' > ` + path
}

// edge sets up an i2pd in Debian's data directory, as an edge in a private network.
var edge = []string{
	"rm -rf /var/lib/i2pd",
	"onelease simnet --edge /var/lib/i2pd --http-proxy 127.0.0.1:4444",
	"until test -e /var/lib/i2pd/i2pd.conf; do sleep 0.1; done",
	"i2pd --datadir /var/lib/i2pd",
	"until onelease doctor --router a=/var/lib/i2pd; do sleep 0.5; done",
}

// oldTunnel gives i2pd a server tunnel to import.
var oldTunnel = []string{
	makeKey, "mkdir -p /etc/i2pd", "cp site.dat /var/lib/i2pd",
	`printf '[site]\ntype = http\nhost = 127.0.0.1\nport = 8080\nkeys = site.dat\n' > /etc/i2pd/tunnels.conf`,
}

const buildSite = "go build ./plugins/site/cmd/site"

// concat concatenates lists of commands.
func concat(scripts ...[]string) (all []string) {
	for _, s := range scripts {
		all = append(all, s...)
	}
	return all
}

const joinsPublic = "it would join the public network; test/oneleaserouters runs such commands on a private one"

// drainWaits is the reason for skipping "onelease drain --wait" on Onelease routers.
const drainWaits = "waits ten minutes, covered by TestDrainWaitsForIdleVisitors"

// plans maps pages to their plans. If a page has no plan, all of its blocks are run or compared.
var plans = map[string]Plan{
	"README.md": {
		Notes: []Note{
			{Of: "+--> router a", Not: drawing},
			{Of: "onelease simnet --network", Not: "TestExamples runs it"},
			{Of: "go run ./examples/minimal", Not: "TestExamples runs it"},
			{Of: "curl -x http://127.0.0.1:4444 http://zrtm", Not: "TestExamples runs it"},
			{Of: "make demo", Slow: "it compiles first"},
			{Of: "go test", Not: ".ci/run runs it"},
			{Of: "go install", Not: "it writes outside the sandbox"},
			{Of: "sudo onelease setup", Each: true, Not: "packaging/testedge.sh runs it"},
		},
	},
	"docs/setup.md": {
		Given: concat(edge, oldTunnel),
		Web:   "127.0.0.1:8080",
		Notes: []Note{
			{Of: "sudo", Each: true, Not: "packaging/testedge.sh runs it"},
			{Of: "scp", Each: true, Not: "packaging/testedge.sh copies the file"},
			{Of: "onelease status", Prints: "up is ready"},
			{Of: "curl -x", Prints: WebPage, Again: true},
		},
	},
	"docs/going-public.md": {Notes: []Note{
		{Of: "sudo", Each: true, Not: "packaging/testedge.sh runs it"},
		{Of: "echo", Each: true, Not: "packaging/testedge.sh runs it"},
	}},
	"docs/deploying.md":           {Notes: []Note{{Of: "sudo", Each: true, Not: "packaging/testmonth.sh runs it"}, {Of: "#: revision", Not: "a part of the output"}}},
	"docs/replicated-database.md": {Notes: []Note{{Each: true, Not: "packaging/testboard.sh runs it"}}},
	"docs/plugin-data.md":         {Notes: []Note{{Each: true, Not: "TestDataMovesWithItsSite, TestBackupRecipes, TestDataRecipesWithRevisions and packaging/testrestore.sh run it"}}},
	"docs/servers.md":             {Notes: []Note{{Each: true, Not: "TestManual and packaging/testservers.sh run it"}}},
	"docs/tutorial.md": {Notes: []Note{
		{Of: "curl -x", Before: []string{"until curl --fail --silent -x http://127.0.0.1:4444 http://plugin.i2p/; do sleep 0.2; done"}},
		{Of: "curl -x", Again: true},
		{Of: "cat > greeter/main_test.go", Stop: []string{"onelease simnet --plugin"}},
		{Of: "onelease apply", Prints: "(3 of 3)", Before: []string{"until onelease status --dir greeter/west | grep -q '3 of 3 up'; do sleep 0.5; done"}},
		{Of: "curl --fail", Again: true},
		{Of: "onelease cluster choose", Prints: "has moved to north"},
		{Of: "onelease status", Prints: "1 more failure"},
		{Of: "curl --fail", Kill: "onelease up --name north", Again: true},
		{Of: "onelease apply", Code: 1, Prints: "Replace revision 1 with revision 2 on"},
	}},
	"docs/abuse.md": {
		Given: concat(edge, []string{
			"mkdir -p /var/lib/onelease",
			"onelease up --dir /var/lib/onelease/site-1 --router a=/var/lib/i2pd --proxy http://127.0.0.1:8080",
		}),
		Web:   "127.0.0.1:8080",
		Notes: []Note{{Of: "VISITOR", Not: "it needs a busy visitor, as in TestListAndBlockVisitors"}},
	},
	"docs/security.md": {Notes: []Note{{Of: "curl -H @site", Not: "it needs a running site, as in TestPluginGetsNoKeysFromASocket"}}},
	"docs/applications.md": {Notes: []Note{
		{Of: "onelease", Each: true, Not: "it needs three machines, as in TestUpServesApplications"},
		{Of: "curl", Not: "it needs three machines, as in TestUpServesApplications"},
		{Of: "systemctl", Not: "it restarts the reader's application"},
	}},
	"docs/cluster.md": {
		Given: concat(edge, []string{makeKey, makePassphrase}),
		Web:   "127.0.0.1:8080",
		Notes: []Note{
			{Of: "onelease demo --keep", Not: "TestDemoKeep runs it"},
			{Of: "onelease up --dir site", Before: []string{"mkdir site && cp -p site.dat site/destination.dat"}},
			{Of: "onelease up --dir site", Each: true, Not: "it runs on another machine, as in TestMachinesLosePower"},
			{Of: "onelease cluster join --dir witness", Not: "it runs on another machine, as in TestWitness"},
			{Of: "onelease balancer", Not: "it runs on another machine, as in TestWitness"},
			{Of: "[-] majority", Not: "it needs lost machines, as in TestOwnerServesWithoutMajority"},
		},
	},
	"docs/recovery.md": {
		Given: concat(edge, []string{
			makeKey,
			"mkdir site && cp -p site.dat site/destination.dat",
			"onelease up --dir site --router a=/var/lib/i2pd --proxy http://127.0.0.1:8080 --cluster 10.0.0.1:7660",
			makePassphrase,
			"onelease backup site.backup --dir site --passphrase-file passphrase",
		}),
		Web: "127.0.0.1:8080",
		Notes: []Note{
			{Of: "onelease cluster remove east", Not: "it needs another machine, as in TestEachDamagedFileHasARemedy"},
			{Of: "onelease up --dir site-new", Not: "it runs on another machine, as in TestRecipesKeepData"},
			{Of: "tar -c -C saved", Not: "it needs a lost machine, as in TestRecipesKeepData"},
			{Of: "onelease restore", Stop: []string{"onelease up"}},
		},
	},
	"docs/other-modes/roles.md": {
		Given: []string{simnet, makeKey, "mkdir -p /var/lib/onelease"},
		Web:   "127.0.0.1:8080",
		Notes: []Note{
			{Of: "onelease cluster invite --dir /var/lib/onelease/b1 --role frontend --name router-1", Stop: []string{"onelease backend", "onelease frontend", "onelease simnet --network"}},
			{Of: "onelease drain east", Not: drainWaits},
			{Of: "onelease cluster remove east", Before: []string{"until onelease drain east --dir /var/lib/onelease/b1; do sleep 1; done"}},
			{Of: "onelease cluster init", Typed: []string{passphrase, passphrase}},
			{Of: "onelease balancer", Each: true, Typed: []string{passphrase}},
			{Of: "onelease backend --dir /var/lib/onelease/web", Before: []string{
				"onelease cluster invite --dir /var/lib/onelease/b1 --role backend --name plugins > plugins.token",
				"onelease cluster join --dir /var/lib/onelease/web --token-file plugins.token",
				buildSite, siteSettings("site.toml"),
			}},
			{Of: "go run ./examples/site", Before: []string{"mkdir public"}},
			{Of: "onelease cluster destination add shop", Before: []string{"mkdir site-1", "onelease key generate site-1/destination.dat"}},
			{Of: "onelease frontend --dir /var/lib/onelease/router-1 --member", Stop: []string{"onelease frontend"}},
			{Of: "onelease sam --dir sam-1", Before: []string{
				"onelease cluster invite --dir /var/lib/onelease/b1 --role frontend --name router-3 > router-3.token",
				"onelease cluster join --dir router-3 --token-file router-3.token",
				"onelease frontend --dir router-3 --publisher --router 127.0.0.1:7674 --guests 10.0.0.7:7671",
			}},
			{Of: "ready()", Not: "packaging/testupgrade.sh runs it"},
			{Of: "for ", Each: true, Not: "packaging/testupgrade.sh runs it"},
			{Of: "sudo", Each: true, Not: "packaging/testunits.sh runs the units"},
		},
	},
	"docs/concepts.md": {Notes: []Note{
		{Of: "visitors", Not: drawing},
	}},
	"docs/edges.md": {
		Given: concat(edge, []string{makeKey}),
		Web:   "127.0.0.1:8080",
		Notes: []Note{
			{Of: "visitor ---", Not: drawing},
			{Of: "sudo install", Not: "packaging/testchangeover.sh runs it"},
			{Of: "sudo systemctl", Each: true, Not: "packaging/testchangeover.sh runs it"},
			{Of: "bandwidth = ", Not: "i2pd configuration, covered by packaging/testedge.sh"},
			{Of: "sudo nft", Not: "packaging/testedge.sh runs it"},
		},
	},
	"docs/private-sites.md": {Given: edge, Web: "127.0.0.1:8080", Notes: []Note{
		{Of: "onelease up --router a=/var/lib/i2pd --dir site-2", Stop: []string{"onelease up"}, Before: []string{
			"onelease key export --site main --dir site-1 --output copy.dat",
		}},
	}},
	"docs/metrics.md": {
		Given: edge,
		Notes: []Note{
			{Of: "onelease status --admin 10.0.0.5", Stop: []string{"onelease up"}, Before: []string{
				"(umask 077; openssl rand -hex 16 > token)",
				"openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout admin.key -out admin.pem -days 1 -subj /CN=admin -addext subjectAltName=IP:10.0.0.5",
				"onelease up --dir site-1 --router a=/var/lib/i2pd --echo --admin 10.0.0.5:7680 --admin-tls-cert admin.pem --admin-tls-key admin.key --admin-token-file token",
			}},
		},
	},
	"docs/upgrading.md": {Notes: []Note{
		{Of: "dpkg-deb", Not: "it needs the package"},
		{Of: "sudo", Each: true, Not: "it needs the package and a cluster under systemd, as in packaging/testedge.sh"},
		{Of: "onelease drain", Not: drainWaits},
		{Of: "onelease undrain", Not: "it follows the drain; docs/quickstart.md runs it"},
	}},
	"docs/web-server.md": {Web: "127.0.0.1:8080"},
	"docs/packaging.md": {Notes: []Note{
		{Of: "make ", Each: true, Not: "one of these targets runs packaging/test.sh"},
		{Of: "onelease config example", Each: true, Not: "packaging/testunits.sh runs the units"},
		{Of: "sudo", Each: true, Not: "packaging/testunits.sh runs the units"},
		{Of: "own-router = ", Not: "configuration, covered by packaging/testedge.sh"},
		{Of: "[Service]", Not: "configuration, covered by packaging/testedge.sh"},
		{Of: "KillMode=", Not: "lines of a unit, covered by packaging/testownunit.sh"},
		{Of: "podman", Each: true, Not: "packaging/testimage.sh runs the image"},
	}},
	"docs/plugin-protocol.md": {Notes: []Note{
		{Of: "ONELEASE_PLUGIN=", Not: "the environment of a plugin"},
		{Of: "1|1|unix|", Not: "output of a plugin"},
	}},
	"docs/plugins.md": {Notes: []Note{
		{Of: "go build -o app", Before: []string{"mkdir myplugin", `sed -n '/^package main .. myplugin/,/^func main/p' docs/plugins.md > myplugin/main.go`}},
		{Of: "curl -x http://127.0.0.1:4444 http://plugin.i2p/", Prints: "Hello from a plugin", Again: true},
		{Of: "sudo onelease apply", Not: "packaging/testmonth.sh runs it"},
	}},
	"docs/other-modes/i2cp.md": {
		Given: concat([]string{simnet + " --http-proxy 127.0.0.1:4444", "mkdir -p /var/lib/i2pd"}, oldTunnel),
		Web:   "127.0.0.1:8080",
		Notes: []Note{
			{Of: "onelease demo", Each: true, Slow: "a minute each"},
			{Of: "[i2cp]", Not: "i2pd configuration, covered by TestTenMinutes"},
			{Of: "curl -x", Prints: WebPage, Again: true},
			{Of: "onelease sam", Stop: []string{"onelease up"}},
		},
	},
	"docs/quickstart.md": {
		Web: "127.0.0.1:8080",
		Notes: []Note{
			{Of: "i2pd", Before: []string{"until test -e edge-b/i2pd.conf; do sleep 0.1; done"}},
			{Of: "curl -x", Prints: WebPage, Again: true},
			{Of: "curl --fail", Stop: []string{"i2pd --datadir edge-a"}, Prints: WebPage, Again: true},
			{Of: "onelease drain", Again: true}, // until the router is back
		},
	},
	"docs/sam-extension.md": {Notes: []Note{{Of: "left, right", Not: "an algorithm"}}},
	"docs/sam.md": {Notes: []Note{
		{Of: "onelease key import program.keys", Before: []string{"onelease key generate program.keys"}},
		{Of: "onelease up --dir site --keys site.dat", Not: "it needs an i2pd; TestSAMProgramsFailOver runs it"},
		{Of: "onelease sam user add", Typed: []string{"horse", "horse"}},
		{Of: "onelease sam --config", Stop: []string{"onelease demo"}, Before: []string{
			simnet,
			"onelease config example sam > sam.toml",
			"openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout sam.key -out sam.pem -days 1 -subj /CN=sam -addext subjectAltName=IP:10.0.0.5",
		}},
		{Of: "HELLO VERSION USER=", Before: []string{
			`line='HELLO VERSION USER=alice PASSWORD="horse"'; echo "$line"; printf '%s\nQUIT\n' "$line" | ` +
				`openssl s_client -connect 10.0.0.5:7656 -CAfile sam.pem -quiet -ign_eof -verify_return_error 2>/dev/null | grep RESULT=OK`,
		}},
	}},
	"docs/troubleshooting.md": {Notes: []Note{
		{Of: "sudo onelease doctor", Each: true, Not: "packaging/testedge.sh runs the doctor after setup"},
		{Of: "onelease cluster remove west", Not: "TestLostMachineNeedsNoFlag removes a lost machine with data"},
		{Of: "onelease plugin restore main/notes", Not: "TestLostMachineNeedsNoFlag restores that data"},
		{Of: "ok    visit main", Not: "output of a skipped command"},
		{Of: `"round_trip_seconds"`, Not: "a part of the report, which needs 50 visitors"},
	}},
	"docs/other-modes/README.md": {
		Given: concat(edge, cluster, joinCommands("frontend", "router-1", "/var/lib/onelease/router-1"), joinCommands("frontend", "router-2", "given/router-2"),
			joinCommands("frontend", "router-3", "given/router-3"), joinCommands("backend", "web", "given/web"), []string{
				"onelease frontend --dir /var/lib/onelease/router-1 --member --sam 127.0.0.1:7670",
				"onelease backend --dir given/web --frontend router-1=127.0.0.1:7670 --builtin echo",
				"onelease frontend --dir given/router-2 --member --router 127.0.0.1:7664",
				"onelease frontend --dir given/router-3 --publisher --router 127.0.0.1:7674",
				makeKey,
				"onelease config example frontend > /etc/onelease/frontend.toml",
			}),
		Notes: []Note{
			{Of: "onelease up --router", Each: true, Not: joinsPublic},
			{Of: "onelease router --allow-direct", Not: joinsPublic},
			{Of: "onelease up --dir site-2", Not: "it needs a live site to replace, as in TestUpReplaces"},
			{Of: "warn  roles", Not: "output of a faulty setup, covered by TestEveryFaultIsFound"},
			{Of: "onelease doctor --dir /var/lib/onelease/b1", Not: "embedded routers have no webconsole; TestOperator covers i2pd's"},
			{Of: "onelease lookup zzz.i2p --console", Not: "embedded routers have no webconsole; TestOperator covers i2pd's"},
		},
	},
}
