package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/spf13/cobra"

	"github.com/onelease/onelease/cluster/reload"
	"github.com/onelease/onelease/internal/quantity"
	"github.com/onelease/onelease/operator/manage"
)

// reloadCluster applies a verb to SERVICE or DESTINATION/SERVICE on all backends.
func reloadCluster(cmd *cobra.Command, access *accessFlags, asJSON jsonFlag, verb reload.Verb, name string) error {
	cluster, err := access.cluster(cmd)
	if err != nil {
		return err
	}
	release, err := cluster.PlanRelease(cmd.Context(), verb, name)
	if err != nil {
		return err
	}

	announcePauses := func(ctx context.Context, pauses func(context.Context) []string) func() {
		return announce(ctx, cmd.ErrOrStderr(), pauses)
	}
	release.Run(cmd.Context(), announcePauses, func(step manage.ReleaseStep) {
		if !asJSON.on {
			printStep(cmd.OutOrStdout(), step, release.Service)
		}
	})
	return errors.Join(asJSON.show(cmd, releaseView{release}), release.Err())
}

// A releaseView is the result of "plugin reload --cluster".
type releaseView struct{ *manage.Release }

func printStep(w io.Writer, s manage.ReleaseStep, service string) {
	fmt.Fprintf(w, "backend %s: %s\n", s.Label(), map[string]string{
		manage.StepReloaded: fmt.Sprintf("reloaded, version %s, SHA-256 %.16s", cmp.Or(s.Version, "unknown"), s.SHA256),
		manage.StepFailed:   "FAILED",
		manage.StepStandby:  fmt.Sprintf("stands by without the data, SHA-256 %.16s", s.SHA256),
		manage.StepAbsent:   "skipped, has no service " + service,
		manage.StepSpared:   "skipped, runs the earlier version",
		manage.StepDown:     "skipped, is down",
	}[s.Result])
	if s.Copies != "" {
		fmt.Fprintf(w, "backend %s: %s\n", s.Label(), s.Copies)
	}
}

// text writes the summary. The steps are written as they finish.
func (v releaseView) text(w io.Writer) {
	done := v.With(manage.StepReloaded)
	fmt.Fprintf(w, "%s %s on %s.\n", either(v.Verb == reload.Rollback, "Rolled back", "Reloaded"), v.Service, quantity.Of(len(done), "backend"))
	differs := func(s manage.ReleaseStep) bool { return len(done) > 0 && s.SHA256 != done[0].SHA256 }
	switch {
	case slices.ContainsFunc(done, differs):
		fmt.Fprintln(w, "Their programs differ. Unless that is intended, put the same program at the service's path on each machine, and reload again.")
	case slices.ContainsFunc(v.With(manage.StepStandby), differs):
		fmt.Fprintln(w, "A backend that stands by has another program. The site can move there once the running one is at the service's path.")
	}
}

var _ view = releaseView{}
