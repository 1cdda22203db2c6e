package lifecycle

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/backend/plugin"
	"github.com/onelease/onelease/backend/servicetest"
	"github.com/onelease/onelease/test/programs"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/logtest"
)

func TestConnOfLinkedProgram(t *testing.T) {
	switches.SkipUnlessLong(t)
	t.Parallel()
	nodes := make(chan backend.Node)
	servicetest.Start(t, backend.ServiceFunc(func(ctx context.Context, node backend.Node) error {
		nodes <- node
		<-ctx.Done()
		return nil
	}), servicetest.Options{})

	CheckConns(t, <-nodes)
}

func TestConnOfPlugin(t *testing.T) {
	switches.SkipUnlessLong(t) // builds a plugin
	t.Parallel()
	file := filepath.Join(t.TempDir(), "verdict")
	supervisor := testkit.Must(plugin.New(plugin.Config{
		Name:       "conntest",
		Path:       programs.Build(t, "test/lifecycle/testdata/conntest"),
		Env:        []string{"VERDICT=" + file},
		StartLimit: timeout,
	}))
	log := new(logtest.Buffer)
	servicetest.Start(t, supervisor, servicetest.Options{Logger: slog.New(slog.NewTextHandler(log, nil))})

	var verdict []byte
	testkit.Until(t, "the plugin's verdict", func() bool {
		verdict, _ = os.ReadFile(file)
		return len(verdict) > 0
	})
	if string(verdict) != "passed" {
		t.Errorf("nettest.TestConn in a plugin has %s:\n%s", verdict, log)
	}
}
