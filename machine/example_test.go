package machine_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"net/http"
	"os"
	"os/signal"
	"syscall"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/machine"
)

// This program runs on three machines, each with an i2pd. The first starts without a TOKEN.
func ExampleRun() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop) // a second Ctrl-C exits immediately
	hello := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprintln(w, "Hello, I2P") })
	site := onelease.Config{
		Dir:     "state",
		Routers: []onelease.Router{{Name: "a", Edge: "/var/lib/i2pd"}},
		Service: backend.HTTP(0, hello),
	}
	options := machine.Options{Address: os.Getenv("ADDRESS"), Token: os.Getenv("TOKEN")}
	err := machine.Run(ctx, site, options)
	if errors.Is(err, onelease.ErrPatience) {
		log.Print(err) // some requests took too long, which is no reason to skip a cleanup
	} else if err != nil {
		log.Fatal(err)
	}
}
