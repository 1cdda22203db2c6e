package backendprocess

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"os"
	"strings"
	"time"

	"github.com/onelease/onelease/internal/relay"
	"github.com/onelease/onelease/internal/retry"
	"github.com/onelease/onelease/internal/unixsock"
	"github.com/onelease/onelease/machine/serviceset"
)

// POST /exec/NAME has the arguments as a form. After the response "101 Switching Protocols" the client passes its three
// standard descriptors, and the server replies with an execResult. The client stops the program by closing its side.

// A tool waits for a plugin that is starting, as the plugins of a new site are when "onelease apply" ends.
const (
	startTimeout      = time.Minute
	startPollInterval = 100 * time.Millisecond
)

// An execResult is a line of JSON.
type execResult struct {
	Code  int    `json:"code"`
	Error string `json:"error,omitempty"`
}

// ExecHandler returns the handler of POST /exec/{name}.
func ExecHandler(locate func(name string) (Located, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		err := r.ParseForm()
		if err == nil && len(r.PostForm["arg"]) == 0 {
			err = errors.New("no command is given")
		}
		if err != nil {
			Answer(w, nil, err)
			return
		}

		conn, _, err := http.NewResponseController(w).Hijack()
		if err != nil {
			Answer(w, nil, err)
			return
		}
		defer conn.Close()

		var result execResult
		result.Code, err = execFor(conn, func() (Located, error) { return locate(r.PathValue("name")) }, r.PostForm["arg"])
		if err != nil {
			result.Error = err.Error()
		}
		_ = json.NewEncoder(conn).Encode(result) // the client may be gone
	}
}

func execFor(conn net.Conn, locate func() (Located, error), args []string) (code int, err error) {
	if _, err := io.WriteString(conn, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: onelease-exec\r\n\r\n"); err != nil {
		return 0, err
	}

	stdio, err := unixsock.ReceiveStdio(conn)
	if err != nil {
		return 0, err
	}
	for _, f := range stdio {
		defer f.Close()
	}

	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	go func() {
		_, _ = io.Copy(io.Discard, conn) // any end means the same
		cancel()
	}()

	for deadline := time.Now().Add(startTimeout); ; {
		at, err := locate()
		if err != nil {
			return 0, err
		}

		code, err := at.Set.Exec(ctx, at.Order, args, stdio)
		mayWait := errors.Is(err, serviceset.ErrNotYet) && time.Now().Before(deadline)
		if !mayWait || !retry.Sleep(ctx, startPollInterval) {
			return code, err
		}
	}
}

// Exec runs a program beside a plugin of the process at a control socket, and returns its exit code. Canceling ctx stops
// the program, which Exec still waits for.
func Exec(ctx context.Context, control, service string, args []string, stdio [3]*os.File) (code int, err error) {
	var conn net.Conn
	trace := &httptrace.ClientTrace{GotConn: func(info httptrace.GotConnInfo) { conn = info.Conn }}
	form := url.Values{"arg": args}.Encode()

	request, err := newRequest(httptrace.WithClientTrace(ctx, trace), http.MethodPost, "/exec/"+url.PathEscape(service), strings.NewReader(form))
	if err != nil {
		return 0, err
	}
	request.Header.Set("Content-Type", "application/x-www-form-urlencoded")

	response, err := roundTrip(control, request)
	if err != nil {
		return 0, err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusSwitchingProtocols {
		return 0, decodeResponse(response, new(execResult))
	}

	if err := unixsock.SendStdio(conn, stdio); err != nil {
		return 0, err
	}
	defer context.AfterFunc(ctx, func() { relay.CloseWrite(conn) })()

	var result execResult
	if err := json.NewDecoder(response.Body).Decode(&result); err != nil {
		return 0, fmt.Errorf("the process has exited before the command: %w", err)
	}
	if result.Error != "" {
		return result.Code, errors.New(result.Error)
	}
	return result.Code, nil
}
