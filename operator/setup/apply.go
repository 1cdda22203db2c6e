package setup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/onelease/onelease/i2p/router/redact"
	"github.com/onelease/onelease/internal/atomicfile"
	"github.com/onelease/onelease/internal/dirlock"
	"github.com/onelease/onelease/internal/retry"
	"github.com/onelease/onelease/monitor/admin"
	"github.com/onelease/onelease/operator/doctor"
)

const (
	pollInterval = 500 * time.Millisecond
	// edgeTimeout is how long a restarted i2pd may take to complete a handshake.
	edgeTimeout = 90 * time.Second
	// reseedTimeout replaces it for an i2pd that may be reseeding, and opens its port only afterwards.
	reseedTimeout = 3*time.Minute + edgeTimeout
	// servedTimeout is how long the site may take to be served. A restarted i2pd first has to find
	// peers, and a rollback would cost visitors a second outage.
	servedTimeout = 10 * time.Minute
	// settleDelay is how long a restarted i2pd must keep running if no handshake is possible.
	settleDelay = 3 * time.Second
	// stopTimeout limits a rollback. It allows for an i2pd that is set to stop gracefully.
	stopTimeout = 20 * time.Minute
)

// A run is one execution of a plan. It records its steps, so that it can revert them.
type run struct {
	*Plan
	out   io.Writer
	start time.Time

	applied                                  []change
	touchedSite, touchedAddress, touchedI2pd bool
	// committed means that a failure no longer restores anything.
	committed bool
}

// Apply carries out the plan and verifies the result, writing its progress to out. If that fails or ctx
// is canceled, it restores the files and units. An empty plan is only verified.
func (p *Plan) Apply(ctx context.Context, out io.Writer) error {
	if err := os.MkdirAll(p.host.path(lockDir), 0o700); err != nil {
		return err
	}
	lock, err := dirlock.Lock(p.host.path(lockDir))
	if err != nil {
		return fmt.Errorf("another setup is running: %w", err)
	}
	defer lock.Close()
	r := &run{Plan: p, out: redact.Writer(out), start: time.Now(), committed: p.Empty()}
	if p.undo {
		err = r.leave(ctx)
	} else {
		err = r.enter(ctx)
	}
	if err != nil && ctx.Err() != nil {
		err = errors.New("interrupted")
	}
	if err == nil || r.committed {
		return errors.Join(err, r.tidy())
	}
	fmt.Fprintln(out, "Failed; restoring the old state.")
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), stopTimeout)
	defer cancel()
	if restoreErr := r.rollBack(ctx); restoreErr != nil {
		return fmt.Errorf("%w\nrestoring failed too: %w", err, restoreErr)
	}
	return fmt.Errorf("%w\nthe old files and units are restored", err)
}

// enter makes i2pd an edge, and starts the site behind it.
func (r *run) enter(ctx context.Context) error {
	if err := r.applyChanges(ctx); err != nil {
		return err
	}
	if r.startsAddress() {
		r.touchedAddress = !r.hasFixedAddress // the unit removes that one, so a rollback must leave it running
		if err := r.control(ctx, "start", addressUnit); err != nil {
			return err
		}
	}
	if r.replacesAddress() { // a rollback does not bring an obsolete address back
		if err := r.control(ctx, "reload", addressUnit); err != nil {
			return err
		}
	}
	if r.restartI2pd {
		r.touchedI2pd = true
		if err := r.restart(ctx, i2pdUnit); err != nil {
			return err
		}
	}
	if err := r.awaitEdge(ctx); err != nil {
		return err
	}
	if r.restartSite {
		r.touchedSite = true
		if err := r.restart(ctx, siteUnit); err != nil {
			return r.withLog(ctx, err)
		}
	}
	if r.enablesSite() {
		r.touchedSite = true
		if err := r.control(ctx, "enable", siteUnit); err != nil {
			return err
		}
	}
	// The unit may now have joined or founded a cluster. Unless a site is down meanwhile, it is
	// better left running.
	r.committed = !r.takesOver
	if r.awaitsOthers {
		fmt.Fprintln(r.out, "Started; the sites are not served until the cluster has a majority.")
		return nil
	}
	if r.awaitsProgram() {
		fmt.Fprintln(r.out, "Started; a site with the service sam is served once its program has connected. onelease key export gives that its keys.")
		return nil
	}
	return r.awaitServed(ctx)
}

// leave stops the site, and returns its tunnels to i2pd.
func (r *run) leave(ctx context.Context) error {
	if r.stopsSite() {
		r.touchedSite = true
		if err := r.control(ctx, "disable", "--now", siteUnit); err != nil {
			return err
		}
	}
	if r.becomesFloodfill {
		r.touchedI2pd = true
		if err := r.control(ctx, "stop", i2pdUnit); err != nil { // i2pd saves its netDb as it stops
			return err
		}
		if err := r.deleteSavedInfos(); err != nil {
			return err
		}
	}
	if err := r.applyChanges(ctx); err != nil {
		return err
	}
	if r.stopsAddress() {
		r.touchedAddress = true
		if err := r.control(ctx, "stop", addressUnit); err != nil {
			return err
		}
	}
	if !r.restartI2pd {
		return nil
	}
	r.touchedI2pd = true
	return r.reviveI2pd(ctx)
}

func (r *run) deleteSavedInfos() error {
	netDB, err := os.OpenRoot(r.edge.Dir)
	if err != nil {
		return err
	}
	defer netDB.Close()
	for _, path := range r.edge.SavedInfos() {
		name, err := filepath.Rel(r.edge.Dir, path)
		if err == nil {
			err = netDB.Remove(name)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (r *run) applyChanges(ctx context.Context) error {
	for _, c := range r.changes {
		if err := c.apply(); err != nil {
			return err
		}
		r.applied = append(r.applied, c)
	}
	if len(r.applied) == 0 {
		return nil
	}
	return r.control(ctx, "daemon-reload")
}

func (r *run) control(ctx context.Context, args ...string) error {
	fmt.Fprintln(r.out, "systemctl", strings.Join(args, " "))
	_, err := r.host.systemctl(ctx, args...)
	return err
}

func (r *run) restart(ctx context.Context, unit string) error {
	_, _ = r.host.systemctl(ctx, "reset-failed", unit) // lifts the limit on starts; fails if the unit is not loaded
	return r.control(ctx, "restart", unit)
}

// reviveI2pd restarts an i2pd that is not an edge, and checks that it keeps running.
func (r *run) reviveI2pd(ctx context.Context) error {
	if err := r.restart(ctx, i2pdUnit); err != nil {
		return err
	}
	retry.Sleep(ctx, settleDelay)
	return r.checkRunning(ctx, i2pdUnit)
}

func (r *run) checkRunning(ctx context.Context, unit string) error {
	state, err := r.host.unit(ctx, unit)
	if err == nil && !state.active {
		err = fmt.Errorf("%s has exited: read its log", unit)
	}
	return err
}

func (r *run) withLog(ctx context.Context, err error) error {
	if log := r.host.siteLog(ctx, r.start); log != "" {
		return fmt.Errorf("%w\n%s", err, log)
	}
	return err
}

// awaitEdge waits until the doctor finds no fault in the edge, and shows its warnings.
func (r *run) awaitEdge(ctx context.Context) error {
	cfg := doctor.Config{Edges: []doctor.Edge{{Dir: r.edge.Dir, Address: r.edgeAddress}}, Destinations: r.destinations}
	for start := time.Now(); ; {
		if err := r.checkRunning(ctx, i2pdUnit); err != nil {
			return err
		}
		report := r.host.doctor(ctx, cfg)
		failed := slices.IndexFunc(report.Results, func(c doctor.Result) bool { return c.State == doctor.Fail })
		if failed < 0 && ctx.Err() == nil {
			for _, c := range report.Results {
				if c.Check == "edge" {
					fmt.Fprintf(r.out, "%s: %s\n", c.State, c.Found)
				}
			}
			return nil
		}
		if !retry.Sleep(ctx, pollInterval) {
			return ctx.Err()
		}
		timeout := edgeTimeout
		if r.edge.MayBeReseeding() {
			timeout = reseedTimeout
		}
		if time.Since(start) > timeout {
			return fmt.Errorf("i2pd is not usable as an edge: %s", report.Results[failed].Found)
		}
	}
}

// awaitServed waits until the site is ready, and connected to this machine's edge.
func (r *run) awaitServed(ctx context.Context) error {
	shown := map[string]bool{}
	for start := time.Now(); ; {
		if err := r.checkRunning(ctx, siteUnit); err != nil {
			return r.withLog(ctx, err)
		}
		obstacle := r.obstacle(ctx)
		if obstacle == nil {
			return r.showAddresses(ctx)
		}
		if r.committed && !isEdgeCheck(*obstacle) && r.showAwaitedData(ctx) {
			return nil
		}
		if !shown[obstacle.Name] {
			shown[obstacle.Name] = true
			fmt.Fprintf(r.out, "waiting for %s: %s\n", obstacle.Name, obstacle.Text)
		}
		timeout := servedTimeout
		if isEdgeCheck(*obstacle) {
			timeout = edgeTimeout
		}
		if time.Since(start) > timeout {
			return fmt.Errorf("%s runs, but is not ready after %v: %s: %s", siteUnit, timeout, obstacle.Name, obstacle.Text)
		}
		if !retry.Sleep(ctx, pollInterval) {
			return ctx.Err()
		}
	}
}

// showAwaitedData prints the services that only the operator can make ready, and reports whether there are any.
func (r *run) showAwaitedData(ctx context.Context) (found bool) {
	status, err := r.host.status(ctx, r.socket)
	if err != nil {
		return false
	}
	for _, s := range status.AllServices() {
		if s.AwaitsData {
			fmt.Fprintf(r.out, "Started, but service %s is not served yet: %s\n", s.Name, s.Error)
			found = true
		}
	}
	return found
}

func isEdgeCheck(c admin.Check) bool { return strings.HasPrefix(c.Name, "edge ") }

// obstacle returns the check that keeps the site from being served through this machine, or nil.
func (r *run) obstacle(ctx context.Context) *admin.Check {
	ctx, cancel := context.WithTimeout(ctx, edgeTimeout)
	defer cancel()
	report, err := r.host.report(ctx, r.socket)
	if err != nil {
		return &admin.Check{Name: "the status", Text: err.Error()}
	}
	// A cluster is ready without this machine's edge.
	if i := slices.IndexFunc(report.Checks, func(c admin.Check) bool { return !c.OK && isEdgeCheck(c) }); i >= 0 {
		return &report.Checks[i]
	}
	if i := slices.IndexFunc(report.Checks, func(c admin.Check) bool { return !c.OK && !c.Advisory }); i >= 0 {
		return &report.Checks[i]
	}
	return nil
}

func (r *run) showAddresses(ctx context.Context) error {
	status, err := r.host.status(ctx, r.socket)
	if err != nil {
		return err
	}
	if len(status.Sites) == 0 {
		fmt.Fprintf(r.out, "Serving http://%s/\n", status.Destination)
	}
	for _, site := range status.Sites {
		fmt.Fprintf(r.out, "Serving http://%s/\n", site.Destination)
	}
	r.showPage(r.out)
	return nil
}

// tidy deletes the files that were kept only for a rollback, and the used token.
func (r *run) tidy() (err error) {
	for _, c := range r.applied {
		_, isRemoval := c.(removal)
		kept, hasBackup := c.(interface{ backupPath() string })
		if isRemoval || (hasBackup && r.undo) {
			err = errors.Join(err, atomicfile.RemoveIfExists(kept.backupPath()))
		}
	}
	if r.usesToken {
		err = errors.Join(err, atomicfile.RemoveIfExists(r.host.path(tokenFile)))
	}
	return err
}

// rollBack reverts the steps taken so far. It goes on after an error, to restore as much as it can.
// The site stops before i2pd gets its tunnels back, so that the two never publish together.
func (r *run) rollBack(ctx context.Context) error {
	var errs []error
	try := func(needed bool, args ...string) {
		if needed {
			errs = append(errs, r.control(ctx, args...))
		}
	}
	try(r.touchedSite, "stop", siteUnit)
	try(r.touchedSite && !r.site.enabled, "disable", siteUnit)
	for _, c := range slices.Backward(r.applied) {
		errs = append(errs, c.revert())
	}
	try(len(r.applied) > 0, "daemon-reload")
	try(r.touchedAddress && !r.address.active, "stop", addressUnit)
	try(r.touchedAddress && r.address.active, "start", addressUnit)
	if r.touchedI2pd {
		errs = append(errs, r.reviveI2pd(ctx))
	}
	try(r.touchedSite && r.site.enabled, "enable", siteUnit)
	try(r.touchedSite && r.site.active, "start", siteUnit)
	return errors.Join(errs...)
}
