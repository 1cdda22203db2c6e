package upprocess

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"

	"github.com/onelease/onelease/backend/plugindata"
	"github.com/onelease/onelease/cluster/accesslist"
	"github.com/onelease/onelease/machine/backendprocess"
	"github.com/onelease/onelease/machine/clustermember"
	"github.com/onelease/onelease/machine/serviceset"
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

// locate finds the plugin of any site whose data is to be backed up or restored.
func (h *adopter) locate(name string) (backendprocess.Located, error) {
	if h.agent.Status().Record.Trial.ID != 0 { // it may not have reached this machine yet
		return backendprocess.Located{}, serviceset.ErrChanging
	}
	s, service, err := h.findService(name)
	if err != nil {
		return backendprocess.Located{}, err
	}

	order := serviceset.BackupOrder{Service: service, Machine: h.Machine(), Chosen: h.chosenFor(s.Name())}
	return backendprocess.Located{Set: s.set, Order: order, Site: s.Name(), Address: s.b32}, nil
}

func (h *adopter) backUpData(ctx context.Context, order serviceset.BackupOrder) (*plugindata.Backup, error) {
	at, err := h.locate(order.Service)
	if err != nil {
		return nil, err
	}
	at.Order.Progress = order.Progress
	return at.Set.BackUp(ctx, at.Order)
}

// backUpWholeData is like backUpData, but also reports a gap if other machines may have data of the site.
func (h *adopter) backUpWholeData(ctx context.Context, order serviceset.BackupOrder) (*plugindata.Backup, error) {
	var doubt error
	if s, _, err := h.findService(order.Service); err == nil && h.machine != nil && h.chosenFor(s.Name()) == "" {
		_, doubt = h.survey(ctx).Holder(s.Name(), h.machine.Choice(s.Name()), true)
	}

	b, err := h.backUpData(ctx, order)
	if err == nil && doubt != nil {
		b.Lack(doubt.Error())
	}
	return b, err
}

// relayBackup serves POST /backup/NAME from any machine of the cluster.
func (h *adopter) relayBackup(w http.ResponseWriter, r *http.Request) {
	machine := r.PathValue("machine")
	if h.machine == nil {
		backendprocess.Answer(w, nil, errors.New("this machine has no cluster"))
		return
	}
	if machine == h.Machine() {
		backendprocess.BackupHandler(h.log, h.backUpData)(w, r)
		return
	}

	ctx, cancel := h.whileResponding(r.Context(), machine)
	defer cancel()
	response, err := h.callPeer(ctx, machine, http.MethodPost, "/backup/"+url.PathEscape(r.PathValue("name")))
	if err != nil {
		backendprocess.Answer(w, nil, fmt.Errorf("machine %s: %w", machine, err))
		return
	}
	defer response.Body.Close()

	w.Header().Set("Content-Type", response.Header.Get("Content-Type"))
	if _, err := io.Copy(flushingWriter{w}, response.Body); err != nil {
		h.log.Warn("backup of another machine's data not delivered", "machine", machine, "err", err)
		panic(http.ErrAbortHandler)
	}
}

// A flushingWriter passes lines of progress on immediately.
type flushingWriter struct{ http.ResponseWriter }

func (w flushingWriter) Write(p []byte) (int, error) {
	n, err := w.ResponseWriter.Write(p)
	if err != nil {
		return n, err
	}
	return n, http.NewResponseController(w.ResponseWriter).Flush()
}
