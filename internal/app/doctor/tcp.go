package doctor

import (
	"slices"
	"strings"

	"github.com/onelease/onelease/i2p/router/link"
	"github.com/onelease/onelease/internal/cluster/dialer"
)

// bbrFault returns a warning if one of addrs is on another machine and BBR is unavailable.
func (r *run) bbrFault(addrs ...string) []Result {
	i := slices.IndexFunc(addrs, func(addr string) bool { return !dialer.Loopback(addr) && !strings.HasPrefix(addr, link.Unix) })
	if i < 0 {
		return nil
	}
	if err := r.cfg.BBR(); err != nil {
		return faultResult("no-bbr", addrs[i], err.Error())
	}
	return nil
}
