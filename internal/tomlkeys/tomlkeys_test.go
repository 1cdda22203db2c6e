package tomlkeys

import (
	"reflect"
	"testing"
	"time"

	"github.com/onelease/onelease/internal/tomlconf"
)

// A span is a number that is written as text.
type span time.Duration

func (*span) UnmarshalText([]byte) error { return nil }

type role struct {
	Key    string   `toml:"key" value:"file" shown:"yes" example:"k" comment:"a file"`
	Limit  span     `toml:"limit" default:"5m" comment:"how long"`
	Names  []string `toml:"names" example:"a,b" comment:"who"`
	On     bool     `toml:"on" flag:"-" default:"false" comment:"whether" reload:"yes"`
	Inners []struct {
		Path         string         `toml:"path" value:"path" example:"p" comment:"where"`
		PasswordFile string         `toml:"password-file" value:"file" example:"pw" comment:"a secret"`
		Settings     tomlconf.Table `toml:"settings" comment:"settings"`
	} `toml:"inner" comment:"tables"`
	Hidden int `toml:"-"`
	embedded
}

// embedded adds its keys to role.
type embedded struct {
	Other string `toml:"other" value:"file" example:"o" comment:"a file"`
}

func TestExample(t *testing.T) {
	want := `
# a file
key = "k"

# how long
#limit = "5m"

# who; not set by default
#names = ["a", "b"]

# whether; read again on SIGHUP
#on = false

# a file; not set by default
#other = "o"

# tables
#[[inner]]
# where; not set by default
#path = "p"
# a secret; not set by default
#password-file = "pw"
# settings
#settings = {}
`
	if got := Example(Keys(&role{})); got != want {
		t.Errorf("Example =\n%s\nwant\n%s", got, want)
	}
	k := Keys(role{})
	if len(k) != 6 || k[1].Flag != "limit" || k[3].Flag != "-" || !k[3].Reload || len(k[4].Table) != 3 {
		t.Errorf("Keys = %+v, want 6 keys with the flags, reload marker and table of their tags", k)
	}
	kinds := []string{}
	for _, key := range k {
		kinds = append(kinds, key.Kind())
	}
	if !reflect.DeepEqual(kinds, []string{"text", "text", "list", "true or false", "tables", "text"}) {
		t.Errorf("kinds = %q, want those of role's fields", kinds)
	}
}
