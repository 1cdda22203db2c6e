package doctor

import (
	"cmp"
	"context"
	"strings"

	"github.com/onelease/onelease/monitor/admin"
)

// oneleaseRouters reports what running Onelease routers have measured themselves.
func (r *run) oneleaseRouters() {
	if r.cfg.Status == nil {
		return
	}
	dir := r.cfg.RouterDir
	r.start(checkOneleaseRouter, dir, func(ctx context.Context) (results []Result) {
		checks, err := r.cfg.Status(ctx)
		if err != nil && dir != "" { // for a site, the cluster check reports this
			if r.cfg.Life == Running {
				return faultResult("own-router-down", dir, err.Error())
			}
			return unknown(checkOneleaseRouter, dir, "the router is not running: "+err.Error())
		}
		for _, c := range checks {
			name, router, _ := strings.Cut(c.Name, " ")
			isEmbedded := router != "" && admin.IsRouterKind(name)
			if dir != "" || isEmbedded {
				results = append(results, evaluateOneleaseRouter(c, cmp.Or(dir, router), name+": "+c.Text)...)
			}
		}
		return results
	})
}

func evaluateOneleaseRouter(c admin.Check, target, found string) []Result {
	switch {
	case c.OK:
		return passed(checkOneleaseRouter, target, found)
	case c.Advisory:
		return faultResult("own-router-degraded", target, found)
	}
	return faultResult("own-router-down", target, found)
}
