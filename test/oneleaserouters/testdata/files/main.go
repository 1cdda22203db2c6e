// Files serves the directory $FILES on the port 8082. Without arguments it is a plugin, and with them a machine of a cluster.
package main

import (
	"context"
	"errors"
	"flag"
	"log"
	"log/slog"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/balancer"
	"github.com/onelease/onelease/machine"
)

const port = 8082

func main() {
	files := http.FileServer(http.Dir(os.Getenv("FILES")))
	service := backend.HTTP(port, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("ETag", `"file"`) // the same for all content, so that only the bytes can differ
		files.ServeHTTP(w, r)
	}))
	if len(os.Args) == 1 {
		backend.Serve(service)
		return
	}

	if err := runMachine(service); err != nil && !errors.Is(err, onelease.ErrPatience) {
		log.Fatal(err)
	}
}

// runMachine has the flags of "onelease up", except for --edge.
func runMachine(service backend.Service) error {
	dir := flag.String("dir", "", "the machine's directory")
	edge := flag.String("edge", "", "the data directory of its i2pd")
	name := flag.String("name", "", "its name")
	address := flag.String("cluster", "", "its address")
	tokenFile := flag.String("join", "", "a file with a token")
	drainLimit := flag.Duration("drain-limit", time.Minute, "how long streams may continue after a stop or a drain")
	flag.Parse()

	options := machine.Options{Name: *name, Address: *address}
	if *tokenFile != "" {
		token, err := os.ReadFile(*tokenFile)
		if err != nil {
			return err
		}
		options.Token = string(token)
	}

	site := onelease.Config{
		Dir:                 *dir,
		Routers:             []onelease.Router{{Name: "a", Edge: *edge}},
		Policy:              balancer.Policy{Hops: 1},
		AllowShorterTunnels: true,
		Patience:            *drainLimit,
		Service:             service,
		Logger:              slog.Default(),
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	return machine.Run(ctx, site, options)
}
