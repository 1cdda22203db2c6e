package ownrouters

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/test/embedmodule"
	"github.com/onelease/onelease/test/i2pd"
)

// TestFirstProgram builds the program from README.md in a separate module that fetches the library
// from a git URL, and checks that a browser behind a stock i2pd's HTTP proxy can load its page. The
// program runs its own router, which accepts no incoming connections.
func TestFirstProgram(t *testing.T) {
	i2pd.Require(t)
	const port = "4444"
	m := embedmodule.New(t)
	m.Require()
	m.Run("go", "build", "-o", "bin/", "./hello")
	m.Write("public/index.html", []byte("hello"))
	network := i2pd.Start(t, i2pd.Config{Routers: 8, Floodfills: 5, Args: map[int][]string{7: httpProxy(port)}})
	infos, err := network.RouterInfos()
	if err != nil {
		t.Fatal(err)
	}
	m.Know(infos...)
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
