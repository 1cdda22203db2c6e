package serviceset

import (
	"path/filepath"
	"reflect"
	"testing"

	"github.com/onelease/onelease/internal/tomlconf"
	"github.com/onelease/onelease/plugins/proxy"
	"github.com/onelease/onelease/test/testkit"
)

func TestReadersAndServiceAgreeOnKeys(t *testing.T) {
	const wanted, other = `"http://127.0.0.1:1"`, `"http://127.0.0.1:2"`
	for _, test := range []struct{ file, override string }{
		{"Target = " + wanted, ""},
		{"", "TARGET = " + wanted},
		{"Target = " + other, "target = " + wanted},
		{"target = " + other, "Target = " + wanted},
		{"target = " + other + "\nTarget = " + wanted, ""},
		{"Target = " + other + "\ntarget = " + wanted, ""},
		{"", "target = " + wanted + "\nTarget = " + other}, // a table has no order
	} {
		s := Service{Builtin: "proxy", SettingsFile: filepath.Join(t.TempDir(), "proxy.toml")}
		s.Settings = testkit.Must(tomlconf.ParseTable(test.override))
		testkit.WriteFile(t, s.SettingsFile, test.file, 0o600)

		read := testkit.Must(s.ConfiguredSettings())
		served := testkit.Must(testkit.Must(s.Describe()).Open()).(*proxy.Service).Target
		if want := (tomlconf.Table{"target": "http://127.0.0.1:1"}); !reflect.DeepEqual(read, want) || served != want["target"] {
			t.Errorf("%+v: readers get %v and the service %q, want %v", test, read, served, want)
		}
	}
}

func TestPluginKeepsItsKeys(t *testing.T) {
	s := Service{Path: "app", SettingsFile: filepath.Join(t.TempDir(), "app.toml"), Settings: tomlconf.Table{"Key": "b"}}
	testkit.WriteFile(t, s.SettingsFile, `key = "a"`, 0o600)
	if got, want := testkit.Must(s.ConfiguredSettings()), (tomlconf.Table{"key": "a", "Key": "b"}); !reflect.DeepEqual(got, want) {
		t.Errorf("settings = %v, want %v", got, want)
	}
}
