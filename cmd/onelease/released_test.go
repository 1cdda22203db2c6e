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

	"github.com/onelease/onelease/internal/app/demo"
	"github.com/onelease/onelease/internal/app/process/backendprocess"
	"github.com/onelease/onelease/internal/app/process/routerprocess"
	"github.com/onelease/onelease/internal/app/process/samprocess"
	"github.com/onelease/onelease/internal/app/process/upprocess"
	"github.com/onelease/onelease/internal/app/status/admin"
	"github.com/onelease/onelease/internal/app/status/rolestatus"
	"github.com/onelease/onelease/internal/lib/tomlconf"
	"github.com/onelease/onelease/internal/testkit"
	"github.com/onelease/onelease/internal/testkit/goldenfiles"
	"github.com/onelease/onelease/test/released/releases"
)

var recordReleased = flag.Bool("record-released", false, "write all names to commands.txt, for the script that records a release")

// releasedDir holds the files that released versions wrote, and lists of their public names.
const releasedDir = "../../test/released"

// jsonOutputs lists the JSON outputs of commands and nodes. The Go types may be renamed, but their
// JSON fields may not.
var jsonOutputs = map[string]any{
	"backend status": backendView{}, "cluster invite": invitation{}, "cluster members": membersView{}, "cluster policy": policyView{},
	"cluster status": statusView{}, "config check": configView{}, "demo": demo.Report{}, "doctor": doctorView{}, "key": keyView{},
	"lookup": lookupView{}, "plugin add": addedView{}, "plugin info": infoView{}, "plugin list": pluginsView{},
	"plugin reload": reloadedView{}, "plugin verify": verifyResultsView{}, "sam": samView{}, "status": nodeView{}, "up": upView{}, "version": versionView{},
	"/history.json": admin.History{}, "/status.json of a balancer": rolestatus.BalancerStatus{}, "/status.json of a frontend": rolestatus.FrontendStatus{},
	"/status.json of a backend": backendprocess.Status{}, "/status.json of sam": samprocess.Status{}, "/status.json of up": upprocess.Status{},
	"/status.json of a router": routerprocess.Status{},
}

// TestReleasedNames checks that every command, flag, key, JSON field, route and metric listed in
// commands.txt still exists, so that scripts, configuration files and dashboards written for a
// release keep working.
func TestReleasedNames(t *testing.T) {
	t.Parallel()
	current := map[string]bool{}
	addCommands(current, root())
	for _, r := range roles {
		addKeys(current, "key "+r.name+" ", tomlconf.Keys(r.empty()))
	}
	for name, v := range jsonOutputs {
		addFields(current, "json "+name+" ", reflect.TypeOf(v))
	}
	addRoutes(current)
	addMetrics(current)

	path := filepath.Join(releasedDir, "commands.txt")
	if *recordReleased {
		var lines []string
		for line := range current {
			lines = append(lines, line+"\n")
		}
		slices.Sort(lines)
		testkit.WriteFile(t, path, strings.Join(lines, ""), 0o644)
	}
	var text []byte
	for _, release := range releases.All() {
		text = append(text, testkit.Must(os.ReadFile(filepath.Join(releasedDir, "testdata", release.String(), "commands.txt")))...)
	}
	for line := range strings.Lines(string(text)) {
		if line = strings.TrimSpace(line); !current[line] {
			t.Errorf("released name no longer exists: %s", line)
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

// addFields adds the fields in the JSON encoding of a type.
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

// addRoutes adds the paths that the admin server handles.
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
			continue // combines the other roles' metrics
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

// TestReleasedFiles checks that the configuration files of released versions are still accepted.
func TestReleasedFiles(t *testing.T) {
	t.Parallel()
	for _, release := range releases.All() {
		dir := goldenfiles.Unpack(t, release.String()+"/config")
		if release == "0.2" { // its router.toml names ../network
			dir = filepath.Join(goldenfiles.Unpack(t, "0.2"), "config")
		}
		files, err := os.ReadDir(dir)
		if err != nil {
			t.Fatal(err)
		}
		for _, file := range files {
			path := filepath.Join(dir, file.Name())
			name, allKeys := strings.CutPrefix(file.Name(), "all-")
			r, err := roleOf(name)
			if err != nil {
				t.Fatal(err)
			}
			if allKeys { // the keys conflict with each other, so only decode the file
				if _, err := tomlconf.ReadFile(path, r.empty()); err != nil {
					t.Errorf("%s: %v", path, err)
				}
			} else if checked, err := checkFile(path, ""); err != nil || !checked.OK {
				t.Errorf("checkFile(%s) = %+v, %v; want OK", path, checked, err)
			}
		}
	}
}
