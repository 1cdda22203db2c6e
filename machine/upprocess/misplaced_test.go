package upprocess

import (
	"strings"
	"testing"

	"github.com/onelease/onelease/internal/tomlconf"
)

const (
	pluginSite  = "[[site]]\nname = 'club'\n[[site.service]]\npath = 'program'\n"
	privateSite = "[[site]]\nname = 'club'\nprivate = 'psk'\n[[site.service]]\npath = 'program'\n"
	builtinSite = "[[site]]\nname = 'club'\n[[site.service]]\nbuiltin = 'proxy'\n"
	mainSite    = "[[service]]\npath = 'program'\n"
)

func TestMisplacedKeysAreRefused(t *testing.T) {
	const belowSite, atTop = "directly below [[site]]", "top of the file"
	for text, want := range map[string]string{
		pluginSite + "private = 'x25519'":                                belowSite,
		pluginSite + "clients = 'file'":                                  belowSite,
		pluginSite + "[site.service.env]\nprivate = 'x25519'":            belowSite,
		pluginSite + "[site.service.env]\nPrivate = 'psk'":               belowSite,
		pluginSite + "[site.service.env]\nkeys = 'site.dat'":             belowSite,
		pluginSite + "[site.service.env]\nhops = 4":                      belowSite,
		pluginSite + "[site.service.settings]\nprivate = 'address'":      belowSite,
		pluginSite + "[[site.service.settings.user]]\nprivate = 'psk'":   belowSite,
		pluginSite + "[site.service.settings]\none-at-a-time = ['east']": belowSite,
		privateSite + "[site.service.settings]\nclients = 'file'":        belowSite,
		builtinSite + "[site.service.settings]\nclients = 'file'":        belowSite,
		mainSite + "private = 'x25519'":                                  atTop,
		mainSite + "[service.env]\nprivate = 'x25519'":                   atTop,
		mainSite + "[[own-router]]\nname = 'a'\nprivate = 'x25519'":      atTop,
	} {
		_, definitionErr := ParseDefinition(text)
		c := Default()
		fileErr := tomlconf.Decode([]byte(text), &c)
		if fileErr == nil {
			fileErr = c.Check()
		}

		for _, err := range []error{definitionErr, fileErr} {
			if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "secret") {
				t.Errorf("%s\nerror = %v, want one with %q", text, err, want)
			}
		}
	}
}

func TestServicesKeepTheirOwnKeys(t *testing.T) {
	for _, text := range []string{
		pluginSite + "env = { PRIVATE = '1', KEYS = 'a', HOSTS = 'b', name = 'c', http_proxy = 'd' }",
		pluginSite + "settings = { private = true, clients = 'file', keys = 'a', hops = 1 }",
		privateSite + "settings = { private = 'yes', clients = 5 }",
	} {
		if _, err := ParseDefinition(text); err != nil {
			t.Errorf("%s\nerror = %v, want none", text, err)
		}
	}
}

func TestStoredRevisionKeepsMisplacedKeys(t *testing.T) {
	if _, err := parseDefinition(pluginSite+"env = { keys = 'a' }", Default()); err != nil {
		t.Errorf("stored definition: %v, want no error", err)
	}
}
