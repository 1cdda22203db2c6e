package stock

import (
	"encoding/json"
	"os/exec"
	"slices"
	"strings"

	"github.com/onelease/onelease/operator/doctor"
)

// A diagnosis is doctor's report, together with the outcome of the process.
type diagnosis struct {
	doctor.Report
	commandResult
	o *operatorFixture
}

// doctor runs "onelease doctor" with the given arguments.
func (o *operatorFixture) doctor(args ...string) *diagnosis {
	o.t.Helper()
	return o.diagnose(exec.Command(o.program.path, append([]string{"doctor", "--json"}, args...)...))
}

func (o *operatorFixture) diagnose(cmd *exec.Cmd) *diagnosis {
	o.t.Helper()
	d := &diagnosis{commandResult: o.finish(cmd, ""), o: o}
	if err := json.Unmarshal([]byte(d.out), &d.Report); err != nil {
		o.t.Errorf("%s: %v, exit code %d: %s", cmd, err, d.code, d.stderr)
	}
	if want := min(d.Failed, 1); d.code != want {
		o.t.Errorf("%s: exit code %d with %d failed checks, want %d", cmd, d.code, d.Failed, want)
	}
	return d
}

// has reports whether the fault was found on the given subject, and hasAnywhere whether it was
// found at all.
func (d *diagnosis) has(fault, on string) bool {
	return slices.ContainsFunc(d.Results, func(r doctor.Result) bool { return r.Fault == fault && r.On == on })
}

func (d *diagnosis) hasAnywhere(fault string) bool {
	return slices.ContainsFunc(d.Results, func(r doctor.Result) bool { return r.Fault == fault })
}

// passed reports whether the check has at least one successful result.
func (d *diagnosis) passed(check string) bool {
	return slices.ContainsFunc(d.Results, func(r doctor.Result) bool { return r.Check == check && r.State == doctor.OK })
}

// wantFault checks that the fault was found on the given subject, and that the suggested fix
// contains wantHint.
func (d *diagnosis) wantFault(fault, on, wantHint string) {
	d.o.t.Helper()
	for _, r := range d.Results {
		if r.Fault == fault && r.On == on {
			if !strings.Contains(r.Cure, wantHint) {
				d.o.t.Errorf("%s on %s: suggested fix = %q, want it to contain %q", fault, on, r.Cure, wantHint)
			}
			return
		}
	}
	d.o.t.Errorf("fault %s was not found on %q; output: %s", fault, on, d.out)
}

// wantHealthy checks that no fault was found, and that each of the given checks passed.
func (d *diagnosis) wantHealthy(checks ...string) {
	d.o.t.Helper()
	for _, r := range d.Results {
		if r.Fault != "" {
			d.o.t.Errorf("unexpected fault %s on %s: %s", r.Fault, r.On, r.Found)
		}
	}
	for _, check := range checks {
		if !d.passed(check) {
			d.o.t.Errorf("check %s did not pass; output: %s", check, d.out)
		}
	}
	d.o.t.Logf("doctor: %d checks, none failed, %d could not run, after %.1f s", len(d.Results), d.Unknown, d.took.Seconds())
}
