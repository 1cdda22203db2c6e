package tunnelconf

import (
	"encoding/binary"
	"flag"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"unicode/utf16"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/machine/upprocess"
	"github.com/onelease/onelease/test/testkit"
)

var update = flag.Bool("update", false, "write testdata/*.toml")

func read(t testing.TB, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	testkit.Check(t, err)
	return string(text)
}

// A dataDir is a router's directory with the key files blog.dat and shop.dat.
type dataDir struct {
	*testing.T
	path  string
	names *strings.Replacer // replaces the paths and addresses that differ between runs
}

func newDataDir(t *testing.T) dataDir {
	d := dataDir{T: t, path: t.TempDir()}
	names := []string{d.path, "DIR"}
	for _, name := range []string{"blog", "shop"} {
		keys, err := i2p.GenerateKeys()
		testkit.Check(t, err)
		testkit.Check(t, i2p.WriteKeyFile(filepath.Join(d.path, name+".dat"), keys, i2p.KeyBinary))
		names = append(names, keys.Destination.Base32(), name+".b32.i2p")
	}
	d.names = strings.NewReplacer(names...)
	return d
}

func (d dataDir) write(name, text string) string {
	path := filepath.Join(d.path, name)
	testkit.Check(d, os.MkdirAll(filepath.Dir(path), 0o700))
	testkit.Check(d, os.WriteFile(path, []byte(text), 0o600))
	return path
}

// run imports the files and returns the configuration, or the error text if ok is false.
func (d dataDir) run(o Options, paths ...string) (text string, ok bool) {
	o.Dir = "state"
	result, err := Import(o, paths...)
	if err != nil {
		return d.names.Replace(err.Error()), false
	}
	return d.names.Replace(result.TOML), true
}

// TestSamples checks that each sample produces its golden file, regardless of encoding and
// whitespace.
func TestSamples(t *testing.T) {
	inUTF16 := func(text string) string {
		b, _ := binary.Append(nil, binary.LittleEndian, utf16.Encode([]rune("\ufeff"+text)))
		return string(b)
	}
	for _, name := range []string{"tunnels.conf", "i2ptunnel.config"} {
		d, sample, golden := newDataDir(t), read(t, "testdata/"+name), "testdata/"+name+".toml"
		if *update {
			got, _ := d.run(Options{}, d.write(name, sample))
			testkit.Check(t, os.WriteFile(golden, []byte(got), 0o644))
		}
		for variant, text := range map[string]string{
			"plain": sample, "BOM": "\ufeff" + sample, "UTF-16": inUTF16(strings.ReplaceAll(sample, "\n", "\r\n")),
			"CR": strings.ReplaceAll(sample, "\n", "\r"), "Latin-1": "# caf\xe9 " + sample, "no last newline": strings.TrimSpace(sample),
			"indented": strings.ReplaceAll(sample, "\n", " \n\t"), "pasted": strings.ReplaceAll(sample, " ", "\u00a0\u200b"),
		} {
			path := d.write(name, text)
			if got, _ := d.run(Options{}, path); got != read(t, golden) || read(t, path) != text {
				t.Errorf("%s, %s: the result differs from the golden file, or the source was modified:\n%s", name, variant, got)
			}
		}
	}
}

const (
	i2pdSite = "[web]\ntype = http\nhost = 127.0.0.1\nport = 80\nkeys = blog.dat\n"
	javaSite = "name=web\ntype=httpserver\ntargetHost=127.0.0.1\ntargetPort=80\nprivKeyFile=blog.dat\n"
	secret   = "hunter2"
)

// TestProtections checks that a protection is dropped only with --drop, and that an encrypted
// LeaseSet is never imported for a stock router.
func TestProtections(t *testing.T) {
	d := newDataDir(t)
	for text, drop := range map[string]string{
		i2pdSite + "i2cp.leaseSetType = 5":                                 "",
		i2pdSite + "i2cp.leasesettype=5 ; encrypted":                       "",
		i2pdSite + "i2cp.leaseSetAuthType = 2":                             "",
		i2pdSite + "i2cp.leaseSetClient.psk.1 = a:" + secret:               "",
		"[c]\ntype=socks\nkeys=blog.dat\ni2cp.leaseSetType=5\n" + i2pdSite: "",
		i2pdSite + "accesslist = ,":                                        "",
		i2pdSite + "accesslist = friend.i2p":                               "",
		javaSite + "option.i2cp.encryptLeaseSet=TRUE":                      "",
		javaSite + "option.i2cp.leaseSetSecret=" + secret:                  "",
		javaSite + "option.i2cp.enableAccessList=true":                     "",
		javaSite + "option.i2cp.enableAccessList=yes":                      "",

		i2pdSite + "address = 127.0.0.2":                                         "address",
		i2pdSite + "explicitPeers = x":                                           "explicitPeers",
		i2pdSite + "i2pheaders = false":                                          "i2pheaders",
		i2pdSite + "accessList = x":                                              "accessList",
		i2pdSite + "webircpassword = " + secret:                                  "webircpassword",
		strings.Replace(i2pdSite, "http", "irc", 1):                              "irc",
		strings.Replace(i2pdSite, "http", "udpserver", 1) + "accesslist = x":     "accesslist",
		strings.Replace(i2pdSite, "127.0.0.1", "::1", 1) + "enableuniquelocal=1": "enableuniquelocal",
		javaSite + "option.rejectUserAgents=true":                                "rejectUserAgents",
		javaSite + "filterDefinition=filter.txt":                                 "filterDefinition",
		javaSite + "option.i2cp.dontPublishLeaseSet=true":                        "i2cp.dontPublishLeaseSet",
	} {
		path := d.write("tunnels", text)
		got, ok := d.run(Options{}, path)
		if ok || strings.Contains(got, secret) || !strings.Contains(got, "DIR/tunnels:") || (drop != "" && !strings.Contains(got, "--drop "+drop+",")) {
			t.Errorf("import of %q = %s\nwant a refusal with the file's line and no secret", text, got)
		}
		options := Options{Drop: []string{drop, "i2cp.leaseSetType", "i2cp.encryptLeaseSet"}}
		if got, ok := d.run(options, path); ok != (drop != "") || strings.Contains(got, secret) || (ok && !strings.Contains(got, drop+" was dropped")) {
			t.Errorf("import of %q with --drop = %s\nwant success with a note only if the option can be dropped, and no secret", text, got)
		}
	}
	path := d.write("tunnels.conf", i2pdSite+"i2cp.leaseSetType = 5\n"+strings.NewReplacer("web", "shop", "blog", "shop").Replace(i2pdSite))
	if got, ok := d.run(Options{Skip: []string{"web"}}, path); !ok || strings.Contains(got, "blog") || !strings.Contains(got, "[web] not imported") {
		t.Errorf("import with --skip = %s\nwant web left out", got)
	}
}

func TestMessages(t *testing.T) {
	d := newDataDir(t)
	d.write("empty.dat", "")
	second := strings.Replace(i2pdSite, "web", "again", 1)
	for _, c := range []struct {
		text, want string
		ok         bool
	}{
		{"", "found no server tunnel", false},
		{"[c]\ntype = socks\n", "[c] not imported: socks is a client tunnel", false},
		{"log = file\n[http]\nenabled = true\n", "tunnels:1: an option before the first [section]", false},
		{"<html>\n", "is this a tunnels.conf", false},
		{i2pdSite + i2pdSite, "tunnels:6: line 1 already has a section", false},
		{i2pdSite + "port = 81", "line 4 already sets port", false},
		{i2pdSite + "inbound.length = 8", "want a number from 0 to 7", false},
		{i2pdSite + "ssl = yes", "want true or false", false},
		{i2pdSite + "hostoverride = a b", "spoof-host", false},
		{strings.Replace(i2pdSite, "http", "htp", 1), `Onelease knows no tunnel type "htp"`, false},
		{strings.Replace(i2pdSite, "http", "torrents", 1), "torrents is a client tunnel", false},
		{strings.Replace(i2pdSite, "host", "Host", 1), "has no host", false},
		{strings.Replace(i2pdSite, "blog", "gone", 1), "no key file at DIR/gone.dat", false},
		{strings.Replace(i2pdSite, "blog", "empty", 1), "key file DIR/empty.dat", false},
		{strings.Replace(i2pdSite, "blog.dat", "transient", 1), "it gets a new address", true},
		{i2pdSite + "inport = 81 # not 80", "port = 81", true},
		{i2pdSite + "inport = 81 # not 80", "i2pd has no such comments", true},
		{i2pdSite + second, "[again] not imported: web has the same keys and port", true},
		{i2pdSite + "frobnicate = " + secret, "options not carried over: frobnicate\n", true},
		{javaSite + "option.altPrivKeyFile=shop.dat", "the second address", true},
		{javaSite + "option.useSSL=true", `target = "https://127.0.0.1:80"`, true},
	} {
		if got, ok := d.run(Options{}, d.write("tunnels", c.text)); ok != c.ok || !strings.Contains(got, c.want) {
			t.Errorf("import of %q: ok = %v, want %v and %q in\n%s", c.text, ok, c.ok, c.want, got)
		}
	}
	if got, _ := d.run(Options{}, d.write("tunnels", i2pdSite+second+"inport = 0\n")); strings.Contains(got, "default-port") {
		t.Errorf("two services have port 0:\n%s", got)
	}
	if got, ok := d.run(Options{OwnRouters: []upprocess.OwnRouter{{Name: "own"}}}, d.write("tunnels", i2pdSite+"inbound.length = 0")); ok {
		t.Errorf("zero hops were accepted for an Onelease router:\n%s", got)
	}
}

// TestMissingKeyAdvice checks that only the import, which has that flag, advises --data-dir.
func TestMissingKeyAdvice(t *testing.T) {
	d := newDataDir(t)
	file := d.write("tunnels.conf", strings.Replace(i2pdSite, "blog", "gone", 1))
	if got, _ := d.run(Options{}, file); !strings.Contains(got, "--data-dir") {
		t.Errorf("import printed:\n%s\nwant the advice --data-dir", got)
	}
	tunnels, err := Tunnels(filepath.Dir(file), []string{file})
	if err != nil || len(tunnels) != 1 {
		t.Fatalf("Tunnels = %v, %v; want one tunnel", tunnels, err)
	}
	if err := tunnels[0].Err; err == nil || strings.Contains(err.Error(), "--data-dir") {
		t.Errorf("the tunnel's error = %v, want one without --data-dir", err)
	}
}

func TestDirectories(t *testing.T) {
	d := newDataDir(t)
	file := d.write("tunnels.conf", i2pdSite)
	dir := filepath.Dir(d.write("tunnels.d/shop.conf", strings.Replace(i2pdSite, "blog", "shop", 1)))
	d.write("tunnels.d/old.conf.bak", "not read")
	if got, _ := d.run(Options{}, file); !strings.Contains(got, "DIR/tunnels.d has more tunnels") {
		t.Errorf("import of the file:\n%s\nwant a note about tunnels.d", got)
	}
	got, _ := d.run(Options{}, file, dir)
	if strings.Contains(got, "has more tunnels") || !strings.Contains(got, "old.conf.bak was not read") || !strings.Contains(got, "name = \"web-2\"\nkeys = \"DIR/shop.dat\"") {
		t.Errorf("import of the file and tunnels.d:\n%s\nwant web-2 and a note about the .bak file", got)
	}
	java := filepath.Dir(d.write("i2ptunnel.config.d/03-web-i2ptunnel.config", javaSite))
	if got, _ := d.run(Options{}, java); !strings.Contains(got, "name = \"web\"\nkeys = \"DIR/blog.dat\"") {
		t.Errorf("import of the Java directory:\n%s\nwant site web with blog.dat", got)
	}

	// The keys are in another directory and world-readable, as i2pd writes them.
	confPath, source := d.write("etc/tunnels.conf", i2pdSite), filepath.Join(d.path, "blog.dat")
	testkit.Check(t, os.Chmod(source, 0o644))
	if got, _ := d.run(Options{DataDir: d.path}, confPath); !strings.Contains(got, "chmod 600 DIR/blog.dat") {
		t.Errorf("import with readable keys:\n%s\nwant a chmod hint", got)
	}
	options := Options{DataDir: d.path, CopyKeys: filepath.Join(d.path, "keys")}
	for range 2 {
		if got, _ := d.run(options, confPath); strings.Contains(got, "chmod") || !strings.Contains(got, `keys = "DIR/keys/web.dat"`) {
			t.Errorf("import with CopyKeys:\n%s\nwant the copied keys and no chmod hint", got)
		}
	}
	copied := filepath.Join(options.CopyKeys, "web.dat")
	if got, ok := d.run(options, d.write("etc/tunnels.conf", strings.Replace(i2pdSite, "blog", "shop", 1))); ok {
		t.Errorf("import with a conflicting key file succeeded, want an error:\n%s", got)
	}
	if info, _ := os.Stat(source); read(t, copied) != read(t, source) || i2p.CheckKeyFile(copied) != nil || info.Mode().Perm() != 0o644 {
		t.Error("the copy differs or is not private, or the source was changed")
	}
}

// FuzzConvert checks that every result is a valid configuration, which render verifies, and has no
// encrypted LeaseSet.
func FuzzConvert(f *testing.F) {
	for _, text := range []string{read(f, "testdata/tunnels.conf"), read(f, "testdata/i2ptunnel.config"), i2pdSite + "i2cp.leaseSetType = 5", javaSite} {
		f.Add([]byte(text))
	}
	keys, err := i2p.GenerateKeys()
	testkit.Check(f, err)
	comment := regexp.MustCompile(`(?m)^# Note: `)
	f.Fuzz(func(t *testing.T, content []byte) {
		sections, err := parse("file", content)
		if err != nil {
			return
		}
		c := converter{Options: Options{Dir: "state"}, findKeys: func(*section, *option) (keyFile, error) { return keyFile{"/keys", keys, true}, nil }}
		result, err := c.convert(sections)
		if err != nil {
			return
		}
		if n := len(comment.FindAllString(result.TOML, -1)); n != len(result.Notes) {
			t.Errorf("TOML has %d note comments, want %d", n, len(result.Notes))
		}
		for _, s := range c.sites {
			if o := s.firstSection.find("i2cp.leaseSetType"); o != nil && o.value == "5" {
				t.Errorf("an encrypted LeaseSet was imported:\n%s", result.TOML)
			}
		}
	})
}

// TestSourceRouterSemantics checks that each setting keeps the effect that it had in the source
// router, and that settings which the source router ignores only cause a note.
func TestSourceRouterSemantics(t *testing.T) {
	d := newDataDir(t)
	transient := func(name, keys, port string) string {
		return strings.NewReplacer("web", name, "blog.dat", keys, "80", port).Replace(i2pdSite)
	}
	numbered := func(prefix string) string {
		return regexp.MustCompile(`(?m)^(.)`).ReplaceAllString(javaSite, prefix+"$1")
	}
	const oddClient = "[chat]\ntype = client\ndestination port = 6667\n"
	for name, c := range map[string]struct {
		text     string
		options  Options
		refused  bool
		want     []string
		unwanted string
	}{
		"TLS server name":      {text: i2pdSite + "ssl = true\nhostoverride = example.org:8443", want: []string{`tls-server-name = "example.org"`}},
		"no TLS":               {text: i2pdSite + "hostoverride = example.org", unwanted: "tls-server-name"},
		"quoted Host":          {text: i2pdSite + `hostoverride = "example.org"`, refused: true, want: []string{"hostoverride", "without quotes"}},
		"quoted Java Host":     {text: javaSite + `spoofedHost="example.org"`, refused: true, want: []string{"spoofedHost", "without quotes"}},
		"quoted target":        {text: strings.Replace(i2pdSite, "127.0.0.1", `"web"`, 1), refused: true, want: []string{"without quotes"}},
		"missing prefix":       {text: javaSite + "inbound.length=0", want: []string{"inbound-length = 3", "there: inbound.length"}, unwanted: "WARNING"},
		"both namespaces":      {text: javaSite + "option.inbound.length=4\ninbound.length=0", want: []string{"inbound-length = 4"}},
		"wrong prefix":         {text: javaSite + "option.targetPort=22", want: []string{"127.0.0.1:80", "there: option.targetPort"}},
		"misplaced port":       {text: javaSite + "targetForPort.22=127.0.0.1:22", unwanted: "port = 22"},
		"misplaced protection": {text: javaSite + "i2cp.enableAccessList=true", refused: true, want: []string{"the source router ignores the option"}},
		"gap":                  {text: numbered("tunnel.1."), want: []string{"follows a gap"}},
		"no gap":               {text: numbered("tunnel.0."), unwanted: "gap"},

		"zero hops":     {text: javaSite + "option.inbound.length=0", want: []string{"WARNING: inbound tunnels can have zero hops"}},
		"one hop":       {text: i2pdSite + "outbound.length = 1", want: []string{"WARNING: outbound tunnels can have only one hop"}},
		"variance":      {text: i2pdSite + "inbound.lengthVariance = -2", want: []string{"WARNING: inbound tunnels can have only one hop"}},
		"client's hops": {text: "[c]\ntype=socks\nkeys=blog.dat\ninbound.length=1\n" + i2pdSite, want: []string{"WARNING: inbound"}},
		"two hops":      {text: i2pdSite + "inbound.length = 2", unwanted: "WARNING"},

		"same transient keys":  {text: transient("a", "transient-x", "80") + transient("b", "transient-x", "81"), want: []string{"port = 81"}, unwanted: "[[site]]\nname = \"b\""},
		"other transient keys": {text: transient("a", "transient-x", "80") + transient("b", "transient-y", "81"), want: []string{"[[site]]\nname = \"b\""}},
		"shared Destination":   {text: transient("a", "shareddest", "80") + "inbound.length = 0", want: []string{"inbound-length = 3", "carried over: inbound.length"}},

		"empty section":           {text: "[old]\n#type = server\n" + i2pdSite, want: []string{"[old] not imported"}},
		"empty duplicate section": {text: "[web]\n" + i2pdSite},
		"unknown type":            {text: "[old]\ntype = off\n" + i2pdSite, want: []string{"[old] not imported"}},
		"default POST limits":     {text: javaSite, want: []string{"max-posts = 6", "max-total-posts = 20"}},
		"no POST limits":          {text: javaSite + "option.i2p.streaming.limitsManuallySet=true\noption.postBanTime=60", unwanted: "post"},
		"chosen POST limit":       {text: javaSite + "option.maxPosts=3\noption.postCheckTime=120\noption.postBanTime=0\noption.postTotalBanTime=60", want: []string{"max-posts = 3", `post-window = "2m"`, `post-ban = "10s"`}, unwanted: "total-post"},
		"any source":              {text: i2pdSite + "address = 0.0.0.0", want: []string{"\nunique-local = false"}},
		"any UDP source":          {text: strings.Replace(i2pdSite, "http", "udpserver", 1) + "address = ::", want: []string{"\nunique-local = false"}},
		"odd key in a client":     {text: oddClient + i2pdSite},
		"odd key":                 {text: i2pdSite + "password " + secret + " = x", want: []string{"line 6 is not a valid option"}, unwanted: secret},
		"odd Java lines":          {text: numbered("tunnel.0.") + "tunnel.0.junk\nstray=1\n", want: []string{"line 6 is not a valid option"}},
		"syntax error":            {text: oddClient + "junk\n" + i2pdSite, refused: true, want: []string{"tunnels:4: want a section"}},
		"skipped error":           {text: oddClient + "junk\ntype = socks\n" + i2pdSite, options: Options{Skip: []string{"chat"}}},

		"not started":     {text: javaSite + "startOnLoad=false", refused: true, want: []string{"--include web"}},
		"included":        {text: javaSite + "startOnLoad=false", options: Options{Include: []string{"web"}}, want: []string{"DIR/blog.dat"}},
		"unknown include": {text: javaSite, options: Options{Include: []string{"other"}}, refused: true, want: []string{"no tunnel has that name"}},

		"container target": {text: strings.Replace(i2pdSite, "127.0.0.1", "web-container", 1), unwanted: "loopback"},
		"loopback name":    {text: strings.Replace(i2pdSite, "127.0.0.1", "app.localhost", 1), unwanted: "unique-local"},
	} {
		got, ok := d.run(c.options, d.write("tunnels", c.text))
		if ok == c.refused || (c.unwanted != "" && strings.Contains(got, c.unwanted)) {
			t.Errorf("%s: imported = %v, want %v and no %q in\n%s", name, ok, !c.refused, c.unwanted, got)
		}
		for _, want := range c.want {
			if !strings.Contains(got, want) {
				t.Errorf("%s: want %q in\n%s", name, want, got)
			}
		}
	}
}

func TestLoopbackNames(t *testing.T) {
	const hosts = "127.0.1.1 box box.lan # db\n10.0.0.2 db\n"
	for name, want := range map[string]bool{"Box": true, "box.lan": true, "db": false, "web": false} {
		if got := isLoopbackName(name, hosts); got != want {
			t.Errorf("isLoopbackName(%q) = %v, want %v", name, got, want)
		}
	}
}
