package doctor

import (
	"context"
	"fmt"
	"net"
)

// roles checks the configured roles of the routers, without connecting to them.
func (r *run) roles() {
	if len(r.cfg.Routers) > 0 {
		r.start(checkRoles, "", func(context.Context) []Result { return evaluateRoles(r.cfg.Routers, r.cfg.Others) })
	}
}

func evaluateRoles(routers []Router, hasOtherRouters bool) []Result {
	results := duplicateRouters(routers)
	members, publishers := 0, 0
	for _, router := range routers {
		if router.Member {
			members++
		}
		if router.Publisher {
			publishers++
		}
		if router.Member && router.Publisher && !router.Own && len(routers) > 1 {
			results = append(results, faultResult("both-roles", router.Name, "the router is both member and publisher")...)
		}
	}
	if !hasOtherRouters {
		oneleaseRouters := len(routers) > 0 && routers[0].Own
		results = append(results, missingRoles(members, publishers, oneleaseRouters)...)
	}
	if len(results) == 0 {
		return passed(checkRoles, "", fmt.Sprintf("members: %d, publishers: %d", members, publishers))
	}
	return results
}

// missingRoles accepts a single Onelease router, which is the recommended setup of a machine.
func missingRoles(members, publishers int, oneleaseRouters bool) (results []Result) {
	switch {
	case members == 0:
		results = faultResult("no-member", "", "no router is a member")
	case members == 1 && !oneleaseRouters:
		results = faultResult("single-member", "", "only one router is a member")
	}
	if publishers == 0 {
		results = append(results, faultResult("no-publisher", "", "no router is a publisher")...)
	}
	return results
}

// duplicateRouters finds routers that are listed twice.
func duplicateRouters(routers []Router) (results []Result) {
	nameByAddr := map[string]string{}
	for _, router := range routers {
		addr := canonicalAddr(router.Addr)
		if other, ok := nameByAddr[addr]; ok {
			results = append(results, faultResult("router-twice", router.Name, fmt.Sprintf("same address as %s, %s", other, router.Addr))...)
			continue
		}
		nameByAddr[addr] = router.Name
	}
	return results
}

// canonicalAddr replaces the usual names of the loopback in addr with 127.0.0.1.
func canonicalAddr(addr string) string {
	host, port, err := net.SplitHostPort(addr)
	if err == nil && (host == "localhost" || host == "::1") {
		return net.JoinHostPort("127.0.0.1", port)
	}
	return addr
}
