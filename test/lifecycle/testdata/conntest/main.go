// Conntest is a plugin that tests its own streams. It logs the test's output, and creates the file $VERDICT
// with the word "passed" or "failed".
package main

import (
	"context"
	"os"
	"regexp"
	"testing"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/test/lifecycle"
)

func main() { backend.Serve(backend.ServiceFunc(serve)) }

func serve(ctx context.Context, node backend.Node) error {
	test := func(t *testing.T) {
		verdict := "failed"
		if t.Run("plugin", func(t *testing.T) { lifecycle.CheckConns(t, node) }) {
			verdict = "passed"
		}
		os.WriteFile(os.Getenv("VERDICT"), []byte(verdict), 0o600)
		<-ctx.Done() // a plugin that exits is restarted
	}

	os.Args = append(os.Args, "-test.v")
	testing.Main(regexp.MatchString, []testing.InternalTest{{Name: "TestConn", F: test}}, nil, nil)
	return nil
}
