package backendprocess

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/url"
	"time"

	"github.com/onelease/onelease/backend/plugindata"
	"github.com/onelease/onelease/internal/plaintext"
	"github.com/onelease/onelease/internal/unixsock"
	"github.com/onelease/onelease/machine/serviceset"
)

// GET /restore/NAME describes a plugin. POST /restore/NAME restores its data from the request's body, or from the copy
// in the parameter "copy". The response has two restoreLines: one once the data is ready, and one with the result.

// A RestoreMode says which release puts the data in place.
type RestoreMode string

const (
	// RestoreOnly releases the running version.
	RestoreOnly RestoreMode = "only"
	// RestoreWithRollback releases the version before it, as Rollback does.
	RestoreWithRollback RestoreMode = "rollback"
	// RestoreWithDeployment leaves the release to the client, who must stay connected until that is committed.
	RestoreWithDeployment RestoreMode = "deployment"
)

type restoreLine struct {
	Error string `json:"error,omitempty"`
	// Written is in the first line. It is the last change of the data's files, or zero if it has none.
	Written time.Time `json:"written,omitzero"`
}

// A RestoreTarget describes a plugin, and where it runs.
type RestoreTarget struct {
	serviceset.RestoreTarget
	// Site is empty on a separate backend, and Machine without a cluster. Address is the site's b32 address.
	Site    string `json:"site,omitempty"`
	Machine string `json:"machine,omitempty"`
	Address string `json:"address"`
}

// A Located is a service that a request has named.
type Located struct {
	Set           *serviceset.Set
	Order         serviceset.BackupOrder
	Site, Address string
}

// HandleRestores adds the routes of "onelease plugin restore".
func HandleRestores(mux *http.ServeMux, log *slog.Logger, locate func(name string) (Located, error)) {
	mux.HandleFunc("GET /restore/{name}", func(w http.ResponseWriter, r *http.Request) {
		at, err := locate(r.PathValue("name"))
		target := RestoreTarget{Site: at.Site, Machine: at.Order.Machine, Address: at.Address}
		if err == nil {
			target.RestoreTarget, err = at.Set.RestoreTarget(at.Order)
		}
		Answer(w, target, err)
	})

	mux.HandleFunc("POST /restore/{name}", func(w http.ResponseWriter, r *http.Request) {
		name := r.PathValue("name")
		at, err := locate(name)
		if err == nil {
			err = serveRestore(w, r, at)
		}
		if err != nil {
			log.Warn("plugin's data not restored", "service", name, "err", err)
			_, _ = io.Copy(io.Discard, r.Body) // otherwise the command would see a broken connection instead of err
			sendRestoreLine(w, restoreLine{Error: plaintext.Line(err.Error())})
			return
		}
		log.Warn("plugin's data restored by a command", "service", name)
		sendRestoreLine(w, restoreLine{})
	})
}

func serveRestore(w http.ResponseWriter, r *http.Request, at Located) error {
	from := serviceset.RestoreSource{Copy: r.URL.Query().Get("copy")}
	if from.Copy == "" {
		from.Archive = r.Body
	}
	pending, err := at.Set.BeginRestore(r.Context(), at.Order, from)
	if err != nil {
		return err
	}
	defer pending.Close()
	sendRestoreLine(w, restoreLine{Written: pending.LastWrite()})

	mode := RestoreMode(r.URL.Query().Get("mode"))
	if mode == RestoreWithDeployment {
		return awaitCommit(r.Context(), pending)
	}
	return at.Set.FinishRestore(r.Context(), at.Order, pending, mode == RestoreWithRollback)
}

func awaitCommit(ctx context.Context, pending *plugindata.Return) error {
	select {
	case <-pending.Done():
		return nil
	case <-ctx.Done():
		return errors.New("the command has exited")
	}
}

func sendRestoreLine(w http.ResponseWriter, line restoreLine) {
	_ = json.NewEncoder(w).Encode(line) // the client may be gone
	_ = http.NewResponseController(w).Flush()
}

// AskRestoreTarget describes a plugin. It fails unless the process at a control socket may restore its data.
func AskRestoreTarget(ctx context.Context, control, service string) (target RestoreTarget, err error) {
	err = Command(ctx, control, http.MethodGet, "/restore/"+url.PathEscape(service), &target)
	if errors.Is(err, errors.ErrUnsupported) {
		err = errors.New("the process cannot restore a plugin's data: it has another role")
	}
	return target, err
}

// RestoreData restores a plugin's data, and returns once that is committed. It calls ready, unless that is nil, when the
// process has the data, with the last change of its files or zero. If ready fails, or ctx is canceled before the commit,
// the data stays as it was.
func RestoreData(ctx context.Context, control, service string, from serviceset.RestoreSource, mode RestoreMode, ready func(written time.Time) error) error {
	query := url.Values{"copy": {from.Copy}, "mode": {string(mode)}}
	address := "http://backend/restore/" + url.PathEscape(service) + "?" + query.Encode()
	var body io.Reader
	if from.Archive != nil {
		body = io.NopCloser(from.Archive) // the caller closes it
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, address, body)
	if err != nil {
		return err
	}
	response, err := unixsock.Transport(control).RoundTrip(request)
	if err != nil {
		return fmt.Errorf("send the data: %w", err)
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return decodeResponse(response, nil)
	}

	lines := json.NewDecoder(io.LimitReader(response.Body, maxResponse))
	first, err := readRestoreLine(lines)
	if err != nil {
		return err
	}
	if ready != nil {
		if err := ready(first.Written); err != nil {
			return err
		}
	}
	_, err = readRestoreLine(lines)
	return err
}

func readRestoreLine(lines *json.Decoder) (line restoreLine, _ error) {
	if err := lines.Decode(&line); err != nil {
		return line, fmt.Errorf("lost the process during the restore, so see onelease status: %w", err)
	}
	if line.Error != "" {
		return line, errors.New(line.Error)
	}
	return line, nil
}
