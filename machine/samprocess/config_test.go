package samprocess

import (
	"errors"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/onelease/onelease/internal/tomlconf"
	"github.com/onelease/onelease/internal/tomlkeys"
	"github.com/onelease/onelease/machine/routers"
	"github.com/onelease/onelease/machine/samport"
	"github.com/onelease/onelease/test/testkit"
)

const fullConfig = `
listen = ["127.0.0.1:17656", "127.0.0.2:17656"]
udp = "none"
tls-cert = "sam.pem"
tls-key = "/etc/sam.key"
users = "users"
auth = true
max-sessions = 50
max-streams = 9
[[router]]
name = "a"
address = "127.0.0.1:7654"
roles = ["member", "publisher"]
dont-publish = "auto"
[[router]]
name = "b"
address = "[::1]:7664"
user = "u"
password-file = "b.password"
`

func TestReadConfig(t *testing.T) {
	path := testkit.TempFile(t, "sam.toml", fullConfig, 0o600)
	dir := filepath.Dir(path)
	var got Config
	if _, err := tomlconf.ReadFile(path, &got); err != nil {
		t.Fatal(err)
	}
	want := Config{
		Listen: []string{"127.0.0.1:17656", "127.0.0.2:17656"}, UDP: NoUDP,
		Settings: samport.Settings{
			TLSCert: filepath.Join(dir, "sam.pem"), TLSKey: "/etc/sam.key", Users: filepath.Join(dir, "users"),
			Auth: true, MaxSessions: 50, MaxStreams: 9,
		},
		Routers: []routers.Router{
			{Name: "a", Address: "127.0.0.1:7654", Roles: []string{routers.Member, routers.Publisher}, DontPublish: "auto"},
			{Name: "b", Address: "[::1]:7664", User: "u", PasswordFile: filepath.Join(dir, "b.password")},
		},
	}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got  %+v\nwant %+v", got, want)
	}
	if _, err := got.complete(); err != nil {
		t.Error(err)
	}
}

// TestWrongConfig checks that the error for an invalid file names the mistake.
func TestWrongConfig(t *testing.T) {
	const frontend = "[[frontend]]\nname = \"a\"\naddress = \"b:1\"\n"
	const router = "[[router]]\nname = \"a\"\naddress = \"127.0.0.1:7654\"\n"
	for text, want := range map[string]string{
		"lisen = [\"127.0.0.1:1\"]\n":                `did you mean "listen"?`,
		"listen = \"127.0.0.1:1\"\n":                 "line 1",
		"[[router]]\nname = \"a\"\naddres = \"x\"\n": `did you mean "address"?`,
		"": "no router",
		"[[router]]\naddress = \"127.0.0.1:1\"\n":              "name is not set",
		"[[router]]\nname = \"a\"\n":                           "want host:port of its I2CP",
		router + "roles = [\"king\"]\n":                        `"king" is not a role`,
		router + "roles = [\"refuge\"]\n":                      "no router is a member",
		router + "dont-publish = \"maybe\"\n":                  `dont-publish "maybe"`,
		router + "user = \"u\"\n":                              "user and password-file",
		"listen = [\"[::]:1\"]\nallow-plain = true\n" + router: "give --users",
		"udp = \"192.0.2.1:7655\"\n" + router:                  "must be on the loopback",
		"max-connections = -1\n" + router:                      "max-connections -1",
		"[[frontend]]\nname = \"a\"\naddress = \"b:1\"\n":      "give --dir",
		"dir = \"d\"\n" + router:                               "give --frontend",
		"dir = \"d\"\n" + frontend:                             "no router is a publisher",
		"dir = \"d\"\n" + frontend + "roles = [\"refuge\"]\n":  `"refuge" is not a frontend role`,
		"dir = \"d\"\n[[frontend]]\nname = \"a\"\n":            "host:port of its --guests",
	} {
		var c Config
		_, err := tomlconf.ReadFile(testkit.TempFile(t, "sam.toml", text, 0o600), &c)
		if err == nil {
			if _, err = New(c); !errors.Is(err, ErrConfig) {
				t.Errorf("%q: New error = %v, want ErrConfig", text, err)
			}
		}
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: error = %v, want one containing %q", text, err, want)
		}
	}
}

// TestDefaults checks the default addresses and roles.
func TestDefaults(t *testing.T) {
	c, err := Config{Routers: []routers.Router{{Name: "a", Address: "127.0.0.1:7654"}}}.complete()
	if err != nil || c.Listen[0] != samport.DefaultListen || c.UDP != samport.DefaultUDP || len(c.Routers[0].Roles) != 2 {
		t.Errorf("complete = %+v, %v; want the default addresses and both roles", c, err)
	}
	c, err = Config{Routers: []routers.Router{
		{Name: "a", Address: "127.0.0.1:7654"}, {Name: "b", Address: "127.0.0.1:7664", Roles: []string{routers.Publisher}},
	}}.complete()
	if err != nil || !reflect.DeepEqual(c.Routers[0].Roles, []string{routers.Member}) {
		t.Errorf("complete = %+v, %v; want router a as a member only", c, err)
	}
}

func TestParseFrontend(t *testing.T) {
	got, err := ParseFrontend("router-1=10.0.0.5:7671,member,publisher")
	want := Frontend{Name: "router-1", Address: "10.0.0.5:7671", Roles: []string{routers.Member, routers.Publisher}}
	if err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("ParseFrontend = %+v, %v; want %+v", got, err, want)
	}
	if _, err := ParseFrontend("10.0.0.5:7671"); err == nil {
		t.Error("ParseFrontend without a name succeeded, want an error")
	}
}

// TestDefaultsAreTagged checks that setting each key to its tagged default changes nothing.
func TestDefaultsAreTagged(t *testing.T) {
	one := []routers.Router{{Name: "a", Address: "127.0.0.1:7654"}}
	want, err := Config{Routers: one}.complete()
	if err != nil {
		t.Fatal(err)
	}
	var text strings.Builder
	for _, k := range tomlkeys.Keys(Config{}) {
		if k.Default != "" && k.Table == nil {
			text.WriteString(k.Name + " = " + k.Default + "\n")
		}
	}
	written := Config{Routers: one}
	if err := tomlconf.Decode([]byte(text.String()), &written); err != nil {
		t.Fatal(err)
	}
	if reflect.DeepEqual(written, Config{Routers: one}) {
		t.Error("Config has no default tags")
	}
	got, err := written.complete()
	if err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("config with the tagged defaults = %+v, %v; want %+v", got, err, want)
	}
}
