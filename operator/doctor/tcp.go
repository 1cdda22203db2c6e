package doctor

import (
	"slices"
	"strings"

	"github.com/onelease/onelease/cluster/dialer"
	"github.com/onelease/onelease/i2p/router/link"
)

// checkBBR checks that BBR is available, if one of addrs is on another machine.
func (r *run) checkBBR(addrs ...string) []Result {
	i := slices.IndexFunc(addrs, func(addr string) bool { return !dialer.Loopback(addr) && !strings.HasPrefix(addr, link.Unix) })
	if i < 0 {
		return nil
	}
	if err := r.cfg.BBR(); err != nil {
		return faultResult("no-bbr", addrs[i], err.Error())
	}
	return passed(checkTCP, addrs[i], "connections to it use BBR")
}
