package manage

import (
	"context"
	"errors"
	"net/http"
	"path"
	"slices"
	"strings"

	"github.com/onelease/onelease/machine/backendprocess"
	"github.com/onelease/onelease/machine/rollout"
	"github.com/onelease/onelease/monitor/admin"
	"github.com/onelease/onelease/monitor/crashlog"
)

// ChecksOfKind returns the checks of one kind that the process at a control socket has now, for all of its sites.
func ChecksOfKind(ctx context.Context, control, kind string) []admin.Check {
	var report struct{ Checks []admin.Check }
	_ = backendprocess.Command(ctx, control, http.MethodGet, "/status.json", &report) // the command's own request reports errors
	return slices.DeleteFunc(report.Checks, func(c admin.Check) bool { return !strings.HasPrefix(path.Base(c.Name), kind+" ") })
}

// WatchDrainedData returns a function that fails if a site has got data on a drained machine in the meantime.
func WatchDrainedData(ctx context.Context, control string) (check func() error) {
	client := rollout.Client{Control: control}
	before := client.Drained(ctx)
	return func() error {
		for _, line := range client.Drained(ctx) {
			if !slices.Contains(before, line) {
				return errors.New("the change is in force, but visitors do not get all data: " + line)
			}
		}
		return nil
	}
}

// BugReport returns the report of the process in dir, with its crashes. If none runs, the report says why the last one failed.
func BugReport(ctx context.Context, dir string) (admin.BugReport, error) {
	report := admin.NewBugReport()
	err := backendprocess.Command(ctx, backendprocess.ControlPath(dir), http.MethodGet, "/report.json", &report)
	if err != nil && !errors.Is(err, backendprocess.ErrNotRunning) {
		return report, err
	}

	report.AddCrashes(crashlog.Read(dir))
	if !report.Running {
		report.Failure = crashlog.ReadFailure(dir)
	}
	return report, nil
}
