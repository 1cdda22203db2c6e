package samconform

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"os"
	"regexp"
	"slices"
	"sync"
	"testing"

	"github.com/onelease/onelease/test/i2pd"
)

var (
	update   = flag.Bool("update", false, "rewrite RESULTS.md; needs real routers")
	onlyRows = flag.String("rows", "", "run only the rows whose section or description match this regular expression")
)

func TestMain(m *testing.M) { os.Exit(i2pd.Main(m)) }

// runAll runs the rows with the given concurrency, since they spend most of their time waiting for
// tunnels. The results are in the order of the rows.
func runAll(ctx context.Context, t *target, rows []row, concurrency int) []result {
	defer t.pools.close()
	results, sem := make([]result, len(rows)), make(chan struct{}, concurrency)
	var wg sync.WaitGroup
	for i, r := range rows {
		sem <- struct{}{}
		wg.Go(func() {
			defer func() { <-sem }()
			results[i] = runRow(ctx, t, r)
		})
	}
	wg.Wait()
	return results
}

// selectedRows returns the rows selected by -rows.
func selectedRows(t testing.TB) []row {
	only, err := regexp.Compile(*onlyRows)
	if err != nil {
		t.Fatalf("-rows: %v", err)
	}
	var found []row
	for _, r := range rows() {
		if only.MatchString(r.section + " " + r.description) {
			found = append(found, r)
		}
	}
	return found
}

// TestRowsAreNamedOnce checks that the descriptions within a section are unique, and that each row
// is complete.
func TestRowsAreNamedOnce(t *testing.T) {
	names := map[string]bool{}
	for _, r := range rows() {
		name := r.section + ": " + r.description
		if names[name] {
			t.Errorf("duplicate row: %s", name)
		}
		names[name] = true
		if r.since < "3.0" || r.since > "3.3" || r.run == nil {
			t.Errorf("%s: since = %q, has run = %v; want 3.0 to 3.3 and a run function", name, r.since, r.run != nil)
		}
	}
}

// countPassed returns the number of passed rows.
func countPassed(results []result) (n int) {
	for _, r := range results {
		if r.ok() {
			n++
		}
	}
	return n
}

// summary formats results as one log line.
func summary(results []result) string {
	longest := slices.MaxFunc(results, func(a, b result) int { return cmp.Compare(a.took, b.took) })
	return fmt.Sprintf("%d of %d rows supported, the longest took %.1f s (%s)",
		countPassed(results), len(results), longest.took.Seconds(), longest.row.description)
}
