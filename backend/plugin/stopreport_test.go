package plugin

import (
	"path/filepath"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/onelease/onelease/backend/plugindata"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

func TestOnlyStopsThatMayLoseWritesWarn(t *testing.T) {
	switches.SkipUnlessSlow(t)
	t.Parallel()
	namedFile := []string{"DATABASE=" + filepath.Join(t.TempDir(), "notes")}
	const abandoned, overdue = "abandoned 1 running handler", "did not stop within its drain limit"
	for name, test := range map[string]struct {
		kind    string
		env     []string
		hasData bool
		reason  string
		warns   bool
	}{
		"feed":                   {kind: "feed", reason: abandoned},
		"feed with a URL":        {kind: "feed", env: []string{"PATH_PREFIX=/feed"}, reason: abandoned},
		"feed with data":         {kind: "feed", hasData: true, reason: abandoned, warns: true},
		"feed with a named file": {kind: "feed", env: namedFile, reason: abandoned, warns: true},
		"feed and an error":      {kind: "feed-fails", reason: "cannot save", warns: true},
		"hang":                   {kind: "feed-hangs", reason: overdue},
		"hang with data":         {kind: "feed-hangs", hasData: true, reason: overdue, warns: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir := plugindata.Open(t.TempDir())
			r := start(t, Config{Path: program(t, test.kind), Dir: dir.Dir(), Env: test.env, DrainLimit: 100 * time.Millisecond}, func(s *Supervisor) {
				if test.reason == overdue {
					s.timing.saveGrace = 100 * time.Millisecond
				}
			})
			testkit.Must(r.send("GET /stuck-feed HTTP/1.0\r\n\r\n").Read(make([]byte, 1)))
			if test.hasData {
				testkit.WriteFile(t, dir.Data()+"/notes", "", 0o600)
			}

			r.stop()
			if record := dir.UncleanStop(); (record != "") != test.warns {
				t.Errorf("unclean stop = %q, want one = %v", record, test.warns)
			}
			if !strings.Contains(r.logs.String(), test.reason) {
				t.Errorf("the log lacks %q", test.reason)
			}
		})
	}
}

func TestAbandonedHandlersOfOlderPlugins(t *testing.T) {
	const abandoned = "HTTP on port 80: abandoned 2 running handlers: a handler should return when its request's context is canceled"
	for message, want := range map[string]bool{
		abandoned:                   true,
		abandoned + " " + abandoned: true,
		"cannot save " + abandoned:  false,
	} {
		if got := isUnfinished(status.New(codes.Unknown, "service: "+message)); got != want {
			t.Errorf("isUnfinished(%q) = %v, want %v", message, got, want)
		}
	}
}

func TestSaveWithTheCanceledContextWarns(t *testing.T) {
	switches.SkipUnlessSlow(t)
	t.Parallel()
	for _, hasData := range []bool{false, true} {
		dir := plugindata.Open(t.TempDir())
		r := startWeb(t, Config{Path: program(t, "feed-careless"), Dir: dir.Dir()})
		r.get("/")
		if hasData {
			testkit.WriteFile(t, dir.Data()+"/notes", "", 0o600)
		}

		r.stop()
		if record := dir.UncleanStop(); strings.Contains(record, "context.WithoutCancel") != hasData {
			t.Errorf("unclean stop = %q, want advice on the save: %v", record, hasData)
		}
	}
}
