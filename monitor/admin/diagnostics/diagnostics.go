// Package diagnostics adds profiles, and the metrics of the process and the Go runtime, to every
// admin address. Only the commands may import it, because its dependencies register handlers on
// http.DefaultServeMux.
//
//	import _ "github.com/onelease/onelease/monitor/admin/diagnostics"
//
// This package is unsupported: any release may change, move or delete it.
package diagnostics

import (
	"io"
	"net/http"
	"net/http/pprof"
	"sync"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/common/expfmt"

	"github.com/onelease/onelease/monitor/admin"
)

func init() {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /debug/pprof/", pprof.Index)
	mux.HandleFunc("GET /debug/pprof/profile", pprof.Profile)
	mux.HandleFunc("GET /debug/pprof/symbol", pprof.Symbol)
	mux.HandleFunc("GET /debug/pprof/trace", pprof.Trace)
	admin.Diagnostics.Profiles = mux
	admin.Diagnostics.Metrics = writeMetrics
}

// registry is private, so that metrics that libraries register globally are not exposed.
var registry = sync.OnceValue(func() *prometheus.Registry {
	r := prometheus.NewRegistry()
	r.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	return r
})

func writeMetrics(w io.Writer) error {
	families, err := registry().Gather()
	if err != nil {
		return err
	}
	for _, family := range families {
		if _, err := expfmt.MetricFamilyToText(w, family); err != nil {
			return err
		}
	}
	return nil
}
