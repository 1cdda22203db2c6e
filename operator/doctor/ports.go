package doctor

import (
	"context"
	"fmt"
	"net"
	"slices"
	"sync"

	"github.com/onelease/onelease/cluster/dialer"
)

// ports checks which of the setup's ports other machines can connect to.
func (r *run) ports() {
	for _, router := range r.cfg.Routers {
		r.start(checkPorts, router.Name, func(ctx context.Context) []Result { return r.checkExposure(ctx, router) })
	}
	for _, l := range r.cfg.Listeners {
		r.start(checkPorts, l.Addr, func(context.Context) []Result { return evaluateListener(l) })
	}
}

func evaluateListener(l Listener) []Result {
	switch {
	case dialer.Loopback(l.Addr):
		return passed(checkPorts, l.Addr, "only this machine can connect")
	case l.TLS:
		return passed(checkPorts, l.Addr, "other machines must use TLS")
	}
	return faultResult("listener-plain", l.Addr, "others can connect without TLS")
}

// checkExposure tries the router's port on the machine's other addresses.
func (r *run) checkExposure(ctx context.Context, router Router) []Result {
	if !dialer.Loopback(router.Addr) {
		return faultResult("i2cp-remote", router.Name, router.Addr+" is not a loopback address")
	}
	_, port, err := net.SplitHostPort(router.Addr)
	if err != nil {
		return unknown(checkPorts, router.Name, err.Error())
	}
	hosts, err := r.cfg.Addresses()
	if err != nil {
		return unknown(checkPorts, router.Name, "this machine's addresses: "+err.Error())
	}
	if len(hosts) == 0 {
		return passed(checkPorts, router.Name, "this machine has only loopback addresses")
	}
	if open := r.findI2CPServers(ctx, hosts, port); len(open) > 0 {
		return faultResult("i2cp-open", router.Name, fmt.Sprintf("I2CP answers at %v", open))
	}
	return passed(checkPorts, router.Name, fmt.Sprintf("I2CP does not answer at any of %d other addresses", len(hosts)))
}

// findI2CPServers returns the addresses at which a server speaks I2CP, including servers that reject the
// password.
func (r *run) findI2CPServers(ctx context.Context, hosts []string, port string) (open []string) {
	var mu sync.Mutex
	var wg sync.WaitGroup
	for _, host := range hosts {
		addr := net.JoinHostPort(host, port)
		wg.Go(func() {
			_, err := handshake(ctx, func(ctx context.Context) (net.Conn, error) { return r.cfg.Dial(ctx, addr) }, "", "")
			if err == nil || isAuthError(err) {
				mu.Lock()
				defer mu.Unlock()
				open = append(open, addr)
			}
		})
	}
	wg.Wait()
	slices.Sort(open)
	return open
}
