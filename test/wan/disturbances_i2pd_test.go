//go:build linux

package wan

import (
	"cmp"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/onelease/onelease/test/i2pd"
	"github.com/onelease/onelease/test/programs"
	"github.com/onelease/onelease/test/testkit"
)

var (
	layoutsFlag      = flag.String("layouts", "", "layouts to disturb: edge, edges, machine, machines, single, or all")
	disturbancesFlag = flag.String("disturbances", "all", "disturbances to run, as patterns such as cut-*,edge/address; one that begins with ! excludes")
	maxEdgesFlag     = flag.Int("max-edges", 12, "number of edges that run at a time; the rest wait for another wave")
	trialsFlag       = flag.Int("trials", 2, "number of times that each cell is measured; all trials count")
	followFlag       = flag.Duration("follow", 10*time.Minute, "how long visits continue after a site's last disturbance")
)

// BenchmarkDisturbances prints a table of how long visitors wait after each disturbance, and fails if a
// target is missed. It runs only with -layouts.
func BenchmarkDisturbances(b *testing.B) {
	if *layoutsFlag == "" {
		b.Skip("takes hours: run make bench-disturbances")
	}
	ls, err := selectByName(layouts, func(l *layout) string { return l.name }, *layoutsFlag)
	if err != nil {
		b.Fatal("-layouts: ", err)
	}
	scenarios, err := selectByName(scenariosOf(ls), scenario.name, *disturbancesFlag)
	if err != nil {
		b.Fatal("-disturbances: ", err)
	}
	waves := planWaves(slices.Repeat(scenarios, max(*trialsFlag, 0)), *maxEdgesFlag)
	if len(waves) == 0 {
		b.Fatal("-disturbances or -trials excludes everything")
	}
	requireTools(b, scenarios)
	program := *programFlag
	if program == "" {
		program = programs.Build(b, "cmd/onelease")
	}
	logs, r := cmp.Or(*logsFlag, testkit.SocketDir(b)), newReport()
	for i, tracks := range waves {
		name := fmt.Sprint("wave", i+1)
		fmt.Printf("%s wave %d of %d: %d sites\n", time.Now().Format(time.TimeOnly), i+1, len(waves), len(tracks))
		b.Run(name, func(b *testing.B) {
			dir := filepath.Join(logs, name)
			if _, err := os.Stat(dir); err == nil {
				b.Fatalf("%s exists: choose another directory for -logs", dir)
			}
			runWave(newWorld(b, worldConfig{dir: dir, program: program, profile: withDelay, hops: benchmarkHops, publicRules: true, seed: *seedFlag}), tracks, r)
		})
	}
	table, misses := r.table(knownLimits)
	fmt.Print(table)
	for _, miss := range misses {
		b.Error(miss)
	}
}

// requireTools fails early if a disturbance needs a program that is missing.
func requireTools(b *testing.B, scenarios []scenario) {
	i2pd.Require(b)
	for name, tool := range map[string]string{"fsync": "strace", "address": "nft"} {
		if slices.ContainsFunc(scenarios, func(s scenario) bool { return s.disturbance.name == name }) {
			i2pd.RequireTool(b, tool)
		}
	}
	if _, err := findFaketime(); err != nil && slices.ContainsFunc(scenarios, func(s scenario) bool { return s.disturbance.clock }) {
		b.Fatal(err)
	}
}
