package main

import (
	"encoding"
	"encoding/json"
	"flag"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/onelease/onelease/internal/app/admin"
	"github.com/onelease/onelease/internal/app/daemon"
	"github.com/onelease/onelease/internal/app/demo"
	"github.com/onelease/onelease/internal/app/routerd"
	"github.com/onelease/onelease/internal/app/samd"
	"github.com/onelease/onelease/internal/app/upd"
	"github.com/onelease/onelease/internal/app/watch"
	"github.com/onelease/onelease/internal/lib/tomlconf"
	"github.com/onelease/onelease/internal/testkit"
)

var recordReleased = flag.Bool("record-released", false, "write commands.txt anew: only for what was never released")

// released has what the released version wrote, and what it was called by.
const released = "../../test/released"

// printed is the JSON that commands and nodes answer with. A type may get another name, its
// fields may not.
var printed = map[string]any{
	"backend status": backendView{}, "cluster invite": invitation{}, "cluster members": membersView{}, "cluster policy": policyView{},
	"cluster status": statusView{}, "config check": configView{}, "demo": demo.Report{}, "doctor": doctorView{}, "key": keyView{},
	"lookup": lookupView{}, "plugin add": addedView{}, "plugin info": infoView{}, "plugin list": pluginsView{},
	"plugin reload": reloadedView{}, "plugin verify": verdictsView{}, "sam": samView{}, "status": nodeView{}, "up": upView{}, "version": versionView{},
	"/history.json": admin.History{}, "/status.json of a balancer": watch.BalancerStatus{}, "/status.json of a frontend": watch.FrontendStatus{},
	"/status.json of a backend": daemon.Status{}, "/status.json of sam": samd.Status{}, "/status.json of up": upd.Status{},
	"/status.json of a router": routerd.Status{},
}

// TestReleasedNames: scripts, files of settings and dashboards that were made for the released
// version work. commands.txt has its commands, flags, keys, JSON fields, routes and metrics.
func TestReleasedNames(t *testing.T) {
	t.Parallel()
	now := map[string]bool{}
	addCommands(now, root())
	for _, r := range roles {
		addKeys(now, "key "+r.name+" ", tomlconf.Keys(r.empty()))
	}
	for name, v := range printed {
		addFields(now, "json "+name+" ", reflect.TypeOf(v))
	}
	addRoutes(now)
	addMetrics(now)

	path := filepath.Join(released, "commands.txt")
	if *recordReleased {
		var lines []string
		for line := range now {
			lines = append(lines, line+"\n")
		}
		slices.Sort(lines)
		testkit.WriteFile(t, path, strings.Join(lines, ""), 0o644)
	}
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	for _, release := range []string{"4a45c36", "3aa7bf25"} {
		text = append(text, testkit.Must(os.ReadFile(filepath.Join(released, "testdata", release, "commands.txt")))...)
	}
	for line := range strings.Lines(string(text)) {
		if line = strings.TrimSpace(line); !now[line] {
			t.Errorf("released, and not there any more: %s", line)
		}
	}
}

func addCommands(all map[string]bool, cmd *cobra.Command) {
	all["command "+cmd.CommandPath()] = true
	cmd.Flags().VisitAll(func(f *pflag.Flag) { all["flag "+cmd.CommandPath()+" --"+f.Name+": "+f.Value.Type()] = true })
	for _, sub := range cmd.Commands() {
		addCommands(all, sub)
	}
}

func addKeys(all map[string]bool, prefix string, keys []tomlconf.Key) {
	for _, k := range keys {
		all[prefix+k.Name+": "+k.Kind()] = true
		addKeys(all, prefix+k.Name+".", k.Table)
	}
}

// addFields adds the fields that encoding/json makes of a type.
func addFields(all map[string]bool, prefix string, t reflect.Type) {
	value := reflect.New(t).Interface()
	_, isText := value.(encoding.TextMarshaler)
	_, isOwn := value.(json.Marshaler)
	switch kind := t.Kind(); {
	case isText || isOwn:
		all[prefix+": its own"] = true
	case kind == reflect.Pointer:
		addFields(all, prefix, t.Elem())
	case kind == reflect.Slice || kind == reflect.Map:
		addFields(all, prefix+"[]", t.Elem())
	case kind == reflect.Struct:
		for _, f := range reflect.VisibleFields(t) {
			name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
			if name != "-" && f.IsExported() && (!f.Anonymous || name != "") {
				addFields(all, prefix+"."+name, f.Type)
			}
		}
	default:
		all[prefix+": "+kind.String()] = true
	}
}

// addRoutes asks which of the paths of --admin are served.
func addRoutes(all map[string]bool) {
	mux := new(admin.Watcher).Handler().(*http.ServeMux)
	for _, path := range []string{"/", "/metrics", "/livez", "/readyz", "/status.json", "/history.json", "/debug/pprof/heap", "/debug/pprof/profile"} {
		if _, pattern := mux.Handler(&http.Request{Method: "GET", URL: &url.URL{Path: path}}); pattern != "" {
			all["route GET "+path] = true
		}
	}
}

// addMetrics adds each metric with its type and labels, as the role that defines it exports it.
func addMetrics(all map[string]bool) {
	for _, g := range admin.Groups {
		if g.Role == admin.RoleUp {
			continue // made of the others
		}
		for _, m := range g.Metrics {
			kind := "gauge"
			if m.Counter {
				kind = "counter"
			}
			all[fmt.Sprintf("metric %s: %s by %q", m.Name, kind, strings.Join(m.Labels, ", "))] = true
		}
	}
}

// TestReleasedFiles: files of settings that the released version took are taken.
func TestReleasedFiles(t *testing.T) {
	t.Parallel()
	for _, dir := range []string{"testdata/config", "testdata/4a45c36/config", "testdata/3aa7bf25/config"} {
		files, err := os.ReadDir(filepath.Join(released, dir))
		if err != nil {
			t.Fatal(err)
		}
		for _, file := range files {
			path := filepath.Join(released, dir, file.Name())
			name, allKeys := strings.CutPrefix(file.Name(), "all-")
			r, err := roleOf(name)
			if err != nil {
				t.Fatal(err)
			}
			if allKeys { // they do not go together, but each can be read
				if _, err := tomlconf.ReadFile(path, r.empty()); err != nil {
					t.Errorf("%s: %v", path, err)
				}
			} else if checked, err := checkFile(path, ""); err != nil || !checked.OK {
				t.Errorf("%s: %+v, %v", path, checked, err)
			}
		}
	}
}
