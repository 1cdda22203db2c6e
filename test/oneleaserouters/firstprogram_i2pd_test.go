package oneleaserouters

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/test/embedmodule"
	"github.com/onelease/onelease/test/i2pd"
	"github.com/onelease/onelease/test/testkit"
)

// TestFirstProgram builds the example hello in a separate module that fetches the library
// from a git URL, and checks that a browser behind a stock i2pd's HTTP proxy can load its page. The
// program runs behind an edge, with the change that docs/go-api.md describes.
func TestFirstProgram(t *testing.T) {
	i2pd.Require(t)
	const port = "4444"
	m := embedmodule.New(t)
	m.Require()
	before, after, found := strings.Cut(m.Read("hello/main.go"), `OwnRouter: true, Network: "network.toml"`)
	if !found {
		t.Fatal("examples/hello lacks the fields that docs/go-api.md says to replace")
	}
	before = strings.Replace(before, `Fprintln(w, "Hello, I2P")`, `Fprint(w, "hello")`, 1) // the page that awaitPage expects
	m.Write("hello/main.go", []byte(before+`Routers: []onelease.Router{{Name: "a", Edge: "edge"}}`+after))
	m.Run("go", "build", "-o", "bin/", "./hello")
	network := i2pd.Start(t, i2pd.Config{Routers: 8, Floodfills: 5, Args: map[int][]string{7: httpProxy(port)}})
	infos, err := network.RouterInfos()
	if err != nil {
		t.Fatal(err)
	}
	edge := i2pd.NewRouter(t, i2pd.RouterConfig{Version: i2pd.Newest, Dir: t.TempDir(), Addr: i2pd.NewAddr(t)})
	testkit.Must(edge.MakeIdentity(t.Context()))
	testkit.Check(t, edge.Learn(infos))
	testkit.Check(t, edge.Start())
	testkit.Until(t, "the edge to listen", func() bool { // until then the program would warn
		return len(testkit.Must(exec.Command("ss", "-Hltn", "src", edge.Addr().String()).Output())) > 0
	})
	testkit.Check(t, os.Symlink(edge.Dir(), filepath.Join(m.Dir, "edge")))

	v := behindProxy(port, strings.TrimPrefix(m.Start("bin/hello"), "http://"))
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	took, err := v.awaitPage(ctx)
	if err != nil {
		t.Fatal(err)
	}
	response, err := v.client.Get("http://" + v.site + "/")
	if err != nil {
		t.Fatal(err)
	}
	response.Body.Close()
	if date := response.Header.Get("Date"); date != "" {
		t.Errorf("the program reveals its clock: Date: %s", date)
	}
	t.Logf("the page loaded %v after the program started", took.Round(time.Millisecond))
}
