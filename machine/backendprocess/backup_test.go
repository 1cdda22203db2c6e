package backendprocess

import (
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"testing"

	"github.com/onelease/onelease/test/testkit"
)

// TestWarningsOfAnOlderProcessAreGaps covers a process of 0.12, which only warns of the files that its archive lacks.
func TestWarningsOfAnOlderProcessAreGaps(t *testing.T) {
	for line, want := range map[string][]string{
		`{"archive":{"warnings":["a named file"]}}`:              {"a named file"},
		`{"archive":{"gaps":[],"warnings":["an unclean stop"]}}`: nil,
	} {
		path := ControlPath(testkit.SocketDir(t))
		respond := func(w http.ResponseWriter, _ *http.Request) { fmt.Fprintln(w, line) }
		defer testkit.Must(OpenControl(path)).Serve(http.HandlerFunc(respond), slog.New(slog.DiscardHandler))()

		testkit.Check(t, BackUpData(t.Context(), DataSource{Control: path, Service: "notes"}, nil, func(archive *DataArchive) error {
			if !slices.Equal(archive.Gaps, want) {
				t.Errorf("gaps of %s = %q, want %q", line, archive.Gaps, want)
			}
			return nil
		}))
	}
}
