package upprocess

import (
	"context"
	"net/http"
	"path/filepath"

	"github.com/onelease/onelease/machine/backendprocess"
)

// An Edge is an i2pd that a running process uses.
type Edge struct {
	// Dir is the absolute path of its data directory.
	Dir string `json:"dir"`
}

// AskEdges returns the edges of the process at a control socket.
func AskEdges(ctx context.Context, control string) (all []Edge, err error) {
	err = backendprocess.Command(ctx, control, http.MethodGet, "/edges", &all)
	return all, err
}

func (p *Process) serveEdges(w http.ResponseWriter, _ *http.Request) {
	var all []Edge
	for _, r := range p.routers.current() {
		if r.Own == nil || r.Own.Config.Edge == "" {
			continue
		}
		dir, err := filepath.Abs(r.Own.Config.Edge)
		if err != nil {
			backendprocess.Answer(w, nil, err)
			return
		}
		all = append(all, Edge{Dir: dir})
	}
	backendprocess.Answer(w, all, nil)
}
