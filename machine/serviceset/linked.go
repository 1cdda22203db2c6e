package serviceset

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/backend/plugindata"
	"github.com/onelease/onelease/backend/servicedir"
)

// errLinked is returned when "onelease plugin reload" names a linked program's service.
var errLinked = errors.New("the service is linked into its program: drain the machine, and restart the program")

// NewLinked returns a Set with the one service of a program that links Onelease. That service
// shares its Node with no other, so it reports its health there, and health returns the result.
func NewLinked(service backend.Service, unmanagedData bool, siteDir string, patience time.Duration, health func() error, log *slog.Logger) *Set {
	set := &Set{log: log, config: Config{Dir: siteDir}, linked: true, patience: patience, serving: make(chan struct{})}
	settings := Service{Name: plugindata.LinkedName, UnmanagedData: unmanagedData}
	set.units = []*unit{{set: set, Service: settings, impl: service, linkedHealth: health}}
	return set
}

// withLinkedDir is like plugindata.WithLinked, but does not watch unmanaged data, which may vanish.
func (u *unit) withLinkedDir(ctx context.Context) (_ context.Context, returned func()) {
	dir := u.store()
	if u.isManaged() {
		return plugindata.WithLinked(ctx, dir)
	}
	open := func() (string, error) { return dir.Data(), dir.ForgetData() }
	return servicedir.WithFunc(ctx, sync.OnceValues(open)), func() {}
}

// LinkedDataLosses describes the data that a linked program has left in a site's directory, if the next services would
// give the site its first plugin, and that would start without data.
func LinkedDataLosses(siteDir string, next []Service) (losses []string) {
	startsEmpty := false
	for _, s := range next {
		switch dir := plugindata.Of(siteDir, s.Called()); {
		case s.Builtin != "":
		case dir.HasRun(): // the operator has been asked
			return nil
		case !s.UnmanagedData && !hasState(dir):
			startsEmpty = true
		}
	}
	if !startsEmpty {
		return nil
	}

	for _, dir := range plugindata.AllIn(siteDir) {
		name := dir.Name()
		if !dir.HasRun() && !hasPlugin(next, name) && dir.Inventory(plugindata.Scope{}).FirstFile() != "" {
			losses = append(losses, fmt.Sprintf("the data of the linked program would stay unused in %s; a plugin with name = %q keeps it", dir.Data(), name))
		}
	}
	return losses
}
