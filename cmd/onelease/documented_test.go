package main

import (
	"encoding"
	"encoding/json"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/onelease/onelease/internal/tomlkeys"
	"github.com/onelease/onelease/machine/samport"
	"github.com/onelease/onelease/machine/upprocess"
	"github.com/onelease/onelease/monitor/admin"
	"github.com/onelease/onelease/operator/doctor"
	"github.com/onelease/onelease/plugins/echo"
	"github.com/onelease/onelease/plugins/proxy"
	siteplugin "github.com/onelease/onelease/plugins/site"
	"github.com/onelease/onelease/test/testkit"
)

// documentedList has the names that the manual shows. Its header explains the format.
const documentedList = "test/released/documented.txt"

// An inventory maps names, such as "flag onelease up --dir", to their types. Some kinds of name have no type.
type inventory map[string]string

// TestDocumented checks that every name that the manual shows still exists, and has the same type.
func TestDocumented(t *testing.T) {
	t.Parallel()
	documented := readDocumented(t)

	current := inventory{}
	current.addGoNames(t, documented)
	current.addCommands(completeRoot())
	current.addAllKeys()
	current.addRoutes(documented)
	current.addMetrics()
	current.addChecks()
	current.addFaults()
	current.addAllFields()

	for _, name := range documented.names("") {
		got, exists := current[name]
		if want := documented[name]; !exists {
			t.Errorf("%s is gone: restore it, or see the header of %s", name, documentedList)
		} else if got != want {
			t.Errorf("%s has the type %q, want %q: see the header of %s", name, got, want, documentedList)
		}
	}
}

func readDocumented(t *testing.T) inventory {
	t.Helper()
	documented := inventory{}
	for line := range strings.Lines(string(testkit.Must(os.ReadFile("../../" + documentedList)))) {
		line = strings.TrimSpace(line)
		if line == "" || strings.HasPrefix(line, "#") {
			continue
		}

		name, description, _ := strings.Cut(line, ": ")
		if _, repeated := documented[name]; repeated {
			t.Errorf("%s lists %s twice", documentedList, name)
		}
		documented[name] = description
	}
	return documented
}

// names returns the names that begin with prefix, sorted and without it.
func (inv inventory) names(prefix string) (names []string) {
	for _, name := range slices.Sorted(maps.Keys(inv)) {
		if rest, ok := strings.CutPrefix(name, prefix); ok {
			names = append(names, rest)
		}
	}
	return names
}

// completeRoot returns the root command, with the subcommand and the flag that cobra adds only when it runs.
func completeRoot() *cobra.Command {
	cmd := root()
	cmd.InitDefaultVersionFlag()
	cmd.InitDefaultCompletionCmd()
	return cmd
}

// addCommands adds a command with its flags and subcommands.
func (inv inventory) addCommands(cmd *cobra.Command) {
	inv["command "+cmd.CommandPath()] = ""

	addFlag := func(f *pflag.Flag) {
		inv["flag "+cmd.CommandPath()+" --"+f.Name] = f.Value.Type()
		if f.Shorthand != "" {
			inv["flag "+cmd.CommandPath()+" -"+f.Shorthand] = "--" + f.Name
		}
	}
	cmd.LocalFlags().VisitAll(addFlag)
	cmd.InheritedFlags().VisitAll(addFlag)

	for _, sub := range cmd.Commands() {
		inv.addCommands(sub)
	}
}

// addAllKeys adds the keys of the roles' files, of a definition, and of the built-in services' settings.
func (inv inventory) addAllKeys() {
	configs := map[string]any{
		"definition":    &upprocess.Definition{},
		"service-echo":  &echo.Service{},
		"service-proxy": &proxy.Service{},
		"service-sam":   &samport.Service{},
		"service-site":  &siteplugin.Service{},
	}
	for _, r := range roles {
		configs[r.name] = r.empty()
	}

	for name, config := range configs {
		inv.addKeys("key "+name+" ", tomlkeys.Keys(config))
	}
}

func (inv inventory) addKeys(prefix string, keys []tomlkeys.Key) {
	for _, k := range keys {
		inv[prefix+k.Name] = k.Kind()
		inv.addKeys(prefix+k.Name+".", k.Table)
	}
}

// addRoutes adds those documented paths that the admin server handles.
func (inv inventory) addRoutes(documented inventory) {
	mux := new(admin.Watcher).Handler().(*http.ServeMux)
	for _, path := range documented.names("route ") {
		if _, pattern := mux.Handler(httptest.NewRequest(http.MethodGet, path, nil)); pattern != "" {
			inv["route "+path] = ""
		}
	}
}

// addMetrics adds each metric with its type and labels, as the role that defines it exports it.
func (inv inventory) addMetrics() {
	for _, group := range admin.Groups {
		for _, m := range group.Metrics {
			name := "metric " + m.Name
			if _, defined := inv[name]; defined && group.Role == admin.RoleUp {
				continue // up combines the other roles' metrics
			}

			inv[name] = "gauge"
			if m.Counter {
				inv[name] = "counter"
			}
			if len(m.Labels) > 0 {
				inv[name] += " by " + strings.Join(m.Labels, ", ")
			}
		}
	}
}

// addChecks adds the kinds of the status's checks.
func (inv inventory) addChecks() {
	for _, kind := range admin.CheckKinds() {
		inv["check "+kind] = ""
	}
}

// addFaults adds the doctor's faults, each with the check that finds it.
func (inv inventory) addFaults() {
	for _, check := range doctor.Table {
		for _, fault := range check.Faults {
			inv["fault "+fault.ID] = check.Name
		}
	}
}

// addAllFields adds the fields of those JSON outputs of which the manual names any.
func (inv inventory) addAllFields() {
	inv.addFields("json /history.json ", reflect.TypeFor[admin.History]())
	inv.addFields("json /status.json ", reflect.TypeFor[admin.Report]())
	inv.addFields("json doctor ", reflect.TypeFor[doctorView]())
	inv.addFields("json report ", reflect.TypeFor[admin.BugReport]())
}

// addFields adds the value at path, and the fields in its JSON encoding.
func (inv inventory) addFields(path string, t reflect.Type) {
	value := reflect.New(t).Interface()
	_, isText := value.(encoding.TextMarshaler)
	_, isCustom := value.(json.Marshaler)

	switch kind := t.Kind(); {
	case isText:
		inv[path] = "text"
	case isCustom:
		inv[path] = "custom"
	case kind == reflect.Pointer:
		inv.addFields(path, t.Elem())
	case kind == reflect.Slice || kind == reflect.Map:
		inv[path] = kind.String()
		inv.addFields(path+"[]", t.Elem())
	case kind == reflect.Struct:
		for _, field := range reflect.VisibleFields(t) {
			name, _, _ := strings.Cut(field.Tag.Get("json"), ",")
			if field.IsExported() && name != "" && name != "-" {
				inv.addFields(path+"."+name, field.Type)
			}
		}
	default:
		inv[path] = kind.String()
	}
}
