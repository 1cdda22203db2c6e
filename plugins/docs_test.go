// Package plugins holds the services that come with Onelease, one per subdirectory. Its tests
// compare them with docs/services.md.
package plugins

import (
	"encoding"
	"fmt"
	"os"
	"reflect"
	"strings"
	"testing"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/plugins/echo"
	"github.com/onelease/onelease/plugins/proxy"
	"github.com/onelease/onelease/plugins/site"
)

var services = map[string]backend.Settings{
	"echo": &echo.Service{}, "site": &site.Service{}, "proxy": &proxy.Service{},
}

// TestSettingsAreDocumented checks that the tables in docs/services.md match the settings in the
// code.
func TestSettingsAreDocumented(t *testing.T) {
	text, err := os.ReadFile("../docs/services.md")
	if err != nil {
		t.Fatal(err)
	}
	for name, s := range services {
		if table := tableOf(t, s); !strings.Contains(string(text), table) {
			t.Errorf("docs/services.md lacks the current settings table of %s:\n%s", name, table)
		}
	}
}

// tableOf formats a Service's settings as a Markdown table.
func tableOf(t *testing.T, s backend.Settings) string {
	t.Helper()
	s.SetDefaults()
	var table strings.Builder
	table.WriteString("| setting | default | meaning |\n|---|---|---|\n")
	v := reflect.ValueOf(s).Elem()
	for i := range v.NumField() {
		tag := v.Type().Field(i).Tag
		if tag.Get("toml") == "" || tag.Get("comment") == "" {
			t.Errorf("%T: field %s has no toml or comment tag", s, v.Type().Field(i).Name)
		}
		fmt.Fprintf(&table, "| `%s` | %s | %s |\n", tag.Get("toml"), formatValue(t, v.Field(i)), tag.Get("comment"))
	}
	return table.String()
}

// formatValue formats a value as TOML in a Markdown code span.
func formatValue(t *testing.T, v reflect.Value) string {
	t.Helper()
	if m, ok := v.Interface().(encoding.TextMarshaler); ok {
		text, err := m.MarshalText()
		if err != nil {
			t.Error(err)
		}
		return fmt.Sprintf("`%q`", text)
	}
	switch v.Kind() {
	case reflect.Pointer:
		if v.IsNil() {
			return "not set"
		}
	case reflect.String:
		return fmt.Sprintf("`%q`", v.String())
	case reflect.Slice:
		var parts []string
		for i := range v.Len() {
			parts = append(parts, strings.Trim(formatValue(t, v.Index(i)), "`"))
		}
		return "`[" + strings.Join(parts, ", ") + "]`"
	}
	return fmt.Sprintf("`%v`", v.Interface())
}

// TestDefaults checks that SetDefaults is idempotent, and that the defaults are valid apart from
// required settings.
func TestDefaults(t *testing.T) {
	for name, s := range services {
		s.SetDefaults()
		second := reflect.New(reflect.TypeOf(s).Elem())
		second.Elem().Set(reflect.ValueOf(s).Elem())
		second.Interface().(backend.Settings).SetDefaults()
		if !reflect.DeepEqual(second.Interface(), s) {
			t.Errorf("%s: after a second SetDefaults = %+v, want %+v", name, second.Interface(), s)
		}
		if err := s.Check(); err != nil && !strings.Contains(err.Error(), "empty") {
			t.Errorf("%s: Check of the defaults = %v, want at most a missing required setting", name, err)
		}
	}
}
