package serviceset

import (
	"errors"
	"log/slog"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/internal/lib/plugindata"
)

// errLinked is returned when "onelease plugin reload" names a linked program's service.
var errLinked = errors.New("the service is linked into its program: drain the machine, and restart the program")

// NewLinked returns a Set with the one service of a program that links Onelease. That service
// shares its Node with no other, so it reports its health there, and health returns the result.
func NewLinked(service backend.Service, siteDir string, patience time.Duration, health func() error, log *slog.Logger) *Set {
	set := &Set{log: log, config: Config{Dir: siteDir}, linked: true, patience: patience, serving: make(chan struct{})}
	set.units = []*unit{{set: set, Service: Service{Name: plugindata.LinkedName}, impl: service, linkedHealth: health}}
	return set
}
