package doctor

import (
	"context"
	"errors"
	"io/fs"

	"github.com/onelease/onelease/i2p/router/link"
)

// access checks that each Onelease router accepts its access file. It opens no session, so no
// tunnels are built.
func (r *run) access() {
	hasDestinations := len(r.destinations()) > 0
	for _, file := range r.cfg.Access {
		r.start(checkTunnels, file, func(context.Context) []Result { return r.withoutI2CP(file, hasDestinations) })
		r.start(checkAccess, file, func(ctx context.Context) []Result {
			access, err := link.ReadAccess(file)
			if errors.Is(err, fs.ErrNotExist) {
				return faultResult("access-fails", file, err.Error()+"; if you meant an edge, name i2pd's data directory by its full path")
			}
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
