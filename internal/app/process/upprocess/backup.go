package upprocess

import (
	"bytes"
	"context"
	"errors"
	"net/http"

	"github.com/onelease/onelease/internal/app/process/backendprocess"
	"github.com/onelease/onelease/internal/app/process/clustermember"
	"github.com/onelease/onelease/internal/app/services/serviceset"
	"github.com/onelease/onelease/internal/cluster/accesslist"
	"github.com/onelease/onelease/internal/lib/plugindata"
)

// A backupResponse holds the content of a backup file. It has no unencrypted keys.
type backupResponse struct {
	File []byte `json:"file"`
}

// serveBackup responds with a backup of all sites. The process makes it, because only the process
// knows where their key files are.
func (p *Process) serveBackup(w http.ResponseWriter, _ *http.Request) {
	if p.machine != nil {
		backendprocess.Answer(w, nil, errors.New("the backup of a cluster is made by its leader: give the machine's --dir"))
		return
	}
	var sites []clustermember.Site
	for _, s := range p.Sites() {
		sites = append(sites, clustermember.Site{Name: s.name, Dir: s.dir, Keys: s.keys})
	}
	if len(sites) == 0 {
		backendprocess.Answer(w, nil, errNoSites)
		return
	}
	var file bytes.Buffer
	backup, err := clustermember.BackupSingle(clustermember.WithRetired(p.cfg.Dir, sites))
	if err == nil {
		backup.Origin.AccessLists, err = accesslist.Export(p.cfg.Dir)
	}
	if err == nil {
		err = backup.Write(&file)
	}
	backendprocess.Answer(w, backupResponse{file.Bytes()}, err)
}

// Backup returns the content of a backup file from the process with that control socket.
func Backup(ctx context.Context, control string) ([]byte, error) {
	var response backupResponse
	err := backendprocess.Command(ctx, control, http.MethodGet, "/backup", &response)
	return response.File, err
}

// backUpData backs up the data of a plugin of any site.
func (h *host) backUpData(ctx context.Context, order serviceset.BackupOrder) (*plugindata.Backup, error) {
	if h.agent.Status().Record.Trial.ID != 0 { // it may not have reached this machine yet
		return nil, serviceset.ErrChanging
	}
	s, service, err := h.findService(order.Service)
	if err != nil {
		return nil, err
	}

	order.Service = service
	order.Machine = h.Machine()
	order.Chosen = h.chosenFor(s.Name())
	return s.set.BackUp(ctx, order)
}
