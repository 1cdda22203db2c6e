package rollout

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"

	"github.com/onelease/onelease/internal/fault/httpfault"
	"github.com/onelease/onelease/internal/retry"
	"github.com/onelease/onelease/machine/revision"
)

// Commands and machines POST JSON, or a stream of objects. An error is status 409 with its text.

// Prefix begins all paths.
const Prefix = "/revisions/"

const (
	// For other machines.
	reportPath   = Prefix + "report"
	settingsPath = Prefix + "settings"
	summaryPath  = Prefix + "summary"
	checkPath    = Prefix + "check"
	beginPath    = Prefix + "begin"
	endPath      = Prefix + "end"
	dataPath     = Prefix + "data" // also for commands
	objectsPath  = Prefix + "objects"

	// For commands.
	currentPath = Prefix + "current"
	historyPath = Prefix + "history"
	missingPath = Prefix + "missing"
	uploadPath  = Prefix + "upload"
	planPath    = Prefix + "plan"
	startPath   = Prefix + "start"
	cancelPath  = Prefix + "cancel"
	allDataPath = Prefix + "all-data"
	surveyPath  = Prefix + "survey"
	exportPath  = Prefix + "export"

	// maxMessage holds the digests of revision.MaxFiles objects.
	maxMessage = 16 << 20
)

func (a *Agent) serveMachines(ctx context.Context) {
	mux := http.NewServeMux()
	handle(mux, reportPath, func(context.Context, struct{}) (Report, error) { return a.report(), nil })
	handle(mux, settingsPath, func(context.Context, struct{}) (Settings, error) { return a.Machine.Settings(), nil })
	handle(mux, summaryPath, func(context.Context, struct{}) (s summary, _ error) {
		a.update(func() { s = a.summary })
		return s, nil
	})
	handle(mux, checkPath, a.check)
	handle(mux, beginPath, a.begin)
	handle(mux, endPath, a.end)
	handle(mux, dataPath, a.data)
	handle(mux, objectsPath, func(_ context.Context, objects []revision.Digest) (stream, error) { return a.streamOf(objects), nil })
	if a.Other != nil {
		mux.Handle("/", a.Other)
	}

	server := &http.Server{
		Handler:     httpfault.Handler(mux, a.Log),
		IdleTimeout: 2 * a.transport.IdleConnTimeout,
		ErrorLog:    slog.NewLogLogger(a.Log.Handler(), slog.LevelWarn),
	}
	defer context.AfterFunc(ctx, func() { server.Close() })()
	_ = server.Serve(a.Cluster.ListenMachines()) // returns when it is closed
}

func (a *Agent) data(context.Context, struct{}) (Data, error) { return a.Machine.Data(), nil }

// Handler serves a Client, on the control socket.
func (a *Agent) Handler() http.Handler {
	mux := http.NewServeMux()
	handle(mux, currentPath, a.current)
	handle(mux, historyPath, a.history)
	handle(mux, planPath, a.plan)
	handle(mux, startPath, a.start)
	handle(mux, cancelPath, a.cancel)
	handle(mux, dataPath, a.data)
	handle(mux, allDataPath, a.collectData)
	handle(mux, surveyPath, func(ctx context.Context, _ struct{}) ([]Report, error) { return a.progress(ctx), nil })
	handle(mux, missingPath, func(_ context.Context, d revision.Digest) ([]revision.Digest, error) {
		a.stage(d)
		return a.store.Missing(d)
	})
	handle(mux, exportPath, func(_ context.Context, d revision.Digest) (stream, error) {
		objects, err := a.store.Objects(d)
		return a.streamOf(objects), err
	})
	mux.HandleFunc("POST "+uploadPath, func(w http.ResponseWriter, r *http.Request) {
		err := a.store.Receive(r.Body)
		_, _ = io.Copy(io.Discard, r.Body) // otherwise the command would see a broken connection instead of err
		respond(w, nil, err)
	})
	return mux
}

// A stream writes a response that is not JSON.
type stream func(io.Writer) error

func (a *Agent) streamOf(objects []revision.Digest) stream {
	return func(w io.Writer) error {
		err := a.store.Send(w, objects)
		if err != nil {
			a.Log.Warn("cannot send the files of a revision", "err", err)
		}
		return err
	}
}

func handle[In, Out any](mux *http.ServeMux, path string, serve func(context.Context, In) (Out, error)) {
	mux.HandleFunc("POST "+path, func(w http.ResponseWriter, r *http.Request) {
		var in In
		if err := decode(r.Body, &in); err != nil {
			respond(w, nil, err)
			return
		}
		out, err := serve(r.Context(), in)
		respond(w, out, err)
	})
}

func decode(r io.Reader, into any) error {
	encoded, err := io.ReadAll(io.LimitReader(r, maxMessage))
	if err != nil || into == nil {
		return err
	}
	return json.Unmarshal(encoded, into)
}

func respond(w http.ResponseWriter, out any, err error) {
	write, isStream := out.(stream)
	switch {
	case err != nil:
		http.Error(w, err.Error(), http.StatusConflict)
	case !isStream:
		_ = json.NewEncoder(w).Encode(out) // the client may be gone
	case write(w) != nil:
		panic(http.ErrAbortHandler) // the client must not take the stream for complete
	}
}

// A refusal is an error that the other side has sent, as opposed to a lost connection.
type refusal string

func (r refusal) Error() string { return string(r) }

// post sends in, which is a Reader or is encoded as JSON. The response goes to out, which likewise may be a
// Writer, or nil.
func post(ctx context.Context, transport http.RoundTripper, host, path string, in, out any) error {
	body, isStream := in.(io.Reader)
	if !isStream {
		encoded, err := json.Marshal(in)
		if err != nil {
			return err
		}
		body = bytes.NewReader(encoded)
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+host+path, body)
	if err != nil {
		return err
	}
	if path != beginPath {
		request.Header["Idempotency-Key"] = nil // repeat it if an idle connection turns out to be closed
	}

	response, err := transport.RoundTrip(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()

	switch response.StatusCode {
	case http.StatusOK:
	case http.StatusConflict, http.StatusForbidden:
		text, _ := io.ReadAll(io.LimitReader(response.Body, maxMessage))
		return refusal(strings.TrimSpace(string(text)))
	default:
		return fmt.Errorf("%w: the process is not onelease up", errors.ErrUnsupported)
	}

	if w, ok := out.(io.Writer); ok {
		_, err = io.Copy(w, response.Body)
		return err
	}
	return decode(response.Body, out)
}

func (a *Agent) dial(ctx context.Context, _, address string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, commitTimeout) // the Transport detaches a dial from its request
	defer cancel()
	name, _, _ := net.SplitHostPort(address)
	return a.Cluster.DialMachine(ctx, name)
}

func (a *Agent) call(ctx context.Context, machine, path string, in, out any) error {
	return post(ctx, a.transport, machine, path, in, out)
}

// maxMissedReports is how many reports in a row a machine may miss during callPatiently.
const maxMissedReports = 3

// callPatiently is like call, for a request whose duration depends on a revision's size. It gives up when the
// machine no longer sends reports.
func (a *Agent) callPatiently(ctx context.Context, machine, path string, in, out any) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	go func() {
		for missed := 0; missed < maxMissedReports && retry.Sleep(ctx, surveyInterval); {
			missed++
			if a.ask(ctx, machine).Unreachable == "" {
				missed = 0
			}
		}
		cancel(errors.New("the machine has stopped responding"))
	}()
	return a.call(ctx, machine, path, in, out)
}
