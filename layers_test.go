package onelease_test

import (
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/onelease/onelease/internal/testkit"
)

// layers assigns each folder to a layer of ARCHITECTURE.md. The longest matching prefix decides.
var layers = map[string]int{
	"internal/lib": 1,
	"i2p":          2, "internal/protocol": 2,
	"raftstate": 3, "internal/cluster": 3, "balancer/control": 3, "balancer/controlpb": 3, "balancer/cluster/clusterpb": 3, "backend/pluginpb": 3,
	"internal/ownrouter": 4,
	"frontend":           roleLayer, "balancer": roleLayer, "backend": roleLayer,
	".": 6, "internal/site": 6, "plugins": 6, "test/embedded": 6,
	"cmd": 7, "machine": 7, "monitor": 7, "examples": 7, "internal/app": 7,
	"test": testLayer, "internal/testkit": testLayer,
}

const (
	roleLayer = 5 // its three folders never import each other
	testLayer = 8
)

// layerOf returns the entry of layers that contains a package of this module.
func layerOf(pkg string) (folder string, layer int) {
	for prefix, n := range layers {
		if strings.HasPrefix(pkg+"/", prefix+"/") && len(prefix) > len(folder) {
			folder, layer = prefix, n
		}
	}
	return folder, layer
}

// TestLayers checks that each package imports only its own layer and the layers below it. Test
// files are exempt.
func TestLayers(t *testing.T) {
	const module = "github.com/onelease/onelease"
	relative := func(pkg string) (string, bool) {
		if pkg == module {
			return ".", true
		}
		return strings.CutPrefix(pkg, module+"/")
	}
	out := testkit.Must(exec.Command("go", "list", "-buildvcs=false", "-f", `{{.ImportPath}} {{join .Imports " "}}`, "./...").Output())
	checked := 0
	for line := range strings.Lines(string(out)) {
		fields := strings.Fields(line)
		pkg, _ := relative(fields[0])
		folder, layer := layerOf(pkg)
		if layer == 0 {
			t.Errorf("%s is in no layer: move it, or add it to layers and to ARCHITECTURE.md", pkg)
		}
		for _, imported := range fields[1:] {
			imported, ours := relative(imported)
			if !ours {
				continue
			}
			checked++
			if other, above := layerOf(imported); above > layer || (above == roleLayer && layer == roleLayer && other != folder) {
				t.Errorf("%s (layer %d) imports %s (layer %d), want only lower layers and its own role", pkg, layer, imported, above)
			}
		}
	}
	if checked < 500 {
		t.Errorf("checked %d imports, want at least 500", checked)
	}
	var folders []string
	for _, entry := range testkit.Must(os.ReadDir("internal")) {
		folders = append(folders, entry.Name())
	}
	if want := []string{"app", "cluster", "lib", "ownrouter", "protocol", "site", "testkit"}; !slices.Equal(folders, want) {
		t.Errorf("internal/ contains %q, want %q", folders, want)
	}
}
