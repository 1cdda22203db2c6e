package doctor

import (
	"context"

	"github.com/onelease/onelease/i2p/router/link"
)

// access checks that each Onelease router accepts its access file. It opens no session, so no
// tunnels are built.
func (r *run) access() {
	for _, file := range r.cfg.Access {
		r.start(checkAccess, file, func(ctx context.Context) []Result {
			access, err := link.ReadAccess(file)
			if err != nil {
				return faultResult("access-fails", file, err.Error())
			}
			conn, err := access.Dial(ctx)
			if err != nil {
				return faultResult("access-fails", file, err.Error())
			}
			conn.Close()
			return append(passed(checkAccess, file, "the router at "+access.Address+" accepts the connection"), r.checkBBR(access.Address)...)
		})
	}
}
