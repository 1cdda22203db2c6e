package serviceset

import (
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/onelease/onelease/internal/tomlconf"
	"github.com/onelease/onelease/internal/tomlkeys"
	"github.com/onelease/onelease/machine/safeguard"
	"github.com/onelease/onelease/test/testkit"
)

// settingClasses says of each setting of the built-in services, and of each key of a service itself, whether its loss
// needs --drop. Guarding a released setting breaks the scripts that remove it, so decide when you add one.
var settingClasses = map[string]struct{ guarded, unguarded string }{
	"echo": {unguarded: "port kinds max-streams"},
	"proxy": {
		guarded: `allow block reject-inproxy unique-local max-posts max-total-posts
			streams-per-minute streams-per-hour streams-per-day
			total-streams-per-minute total-streams-per-hour total-streams-per-day`,
		unguarded: `target port default-port check-interval check-path tls-ca tls-server-name tls-insecure
			max-per-remote max-body max-requests max-uploads response-timeout post-window post-ban total-post-ban
			names spoof-host web-hosts headers upgrades proxy-protocol no-gzip file-dates`,
	},
	"sam": {
		unguarded: `listen udp tls-cert tls-key allow-plain users auth forward-anywhere apart
			max-sessions max-sessions-per-user max-connections max-streams`,
	},
	// A plugin's limits protect the machine from the operator's own program, and a plan shows each change.
	"service": {
		unguarded: `name path command files builtin settings-file settings start-limit unmanaged-data unconfined env
			memory-mib open-files processes streams no-tls allow-network replicate-data`,
	},
	"site": {unguarded: "root port index list hidden not-found max-age content-security-policy no-gzip min-to-gzip"},
}

// isGuarded reports whether package safeguard objects to the removal of a setting.
func isGuarded(key tomlkeys.Key) bool {
	var value any
	switch key.Type.Kind() {
	case reflect.Bool:
		value = true
	case reflect.String:
		value = "text"
	case reflect.Slice:
		value = []any{"text"}
	default:
		value = int64(1)
	}

	const target = "http://127.0.0.1:8080"
	with := safeguard.Service{Settings: tomlconf.Table{"target": target, key.Name: value}}
	without := safeguard.Service{Settings: tomlconf.Table{"target": target}}
	if value == true {
		without.Settings[key.Name] = false // it may be on by default
	}
	return len(with.Losses([]safeguard.Service{with}, []safeguard.Service{without})) > 0
}

func TestEverySettingIsClassified(t *testing.T) {
	tables := map[string]any{"service": Service{}}
	for name, create := range builtins {
		tables[name] = create()
	}

	for name, table := range tables {
		guarded := strings.Fields(settingClasses[name].guarded)
		remaining := slices.Concat(guarded, strings.Fields(settingClasses[name].unguarded))

		for _, key := range tomlkeys.Keys(table) {
			i := slices.Index(remaining, key.Name)
			if i < 0 {
				t.Errorf("%s: setting %s is not in settingClasses: decide whether its loss needs --drop", name, key.Name)
				continue
			}
			remaining = slices.Delete(remaining, i, i+1)

			if got, want := isGuarded(key), slices.Contains(guarded, key.Name); got != want {
				t.Errorf("%s: setting %s is guarded = %v, want %v", name, key.Name, got, want)
			}
		}
		if len(remaining) > 0 {
			t.Errorf("%s: settingClasses has unknown or repeated settings %q", name, remaining)
		}
	}
}

func TestGuardedSettingsAreDocumented(t *testing.T) {
	page := string(testkit.Must(os.ReadFile("../../docs/deploying.md")))
	_, section, _ := strings.Cut(page, "\n### Guarded settings\n")
	section, _, _ = strings.Cut(section, "\n#")

	var got, want []string
	firstCell := regexp.MustCompile("(?m)^\\| `([^|]+)` \\|")
	for _, match := range firstCell.FindAllStringSubmatch(section, -1) {
		got = append(got, strings.Split(match[1], "`, `")...)
	}
	for _, classes := range settingClasses {
		want = append(want, strings.Fields(classes.guarded)...)
	}

	slices.Sort(got)
	slices.Sort(want)
	if !slices.Equal(got, want) {
		t.Errorf("guarded settings in docs/deploying.md = %q, want %q", got, want)
	}
}
