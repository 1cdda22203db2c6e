// Command board is a message board with logins and a live feed. It runs on three machines, and survives
// the loss of any one of them. All state is in PostgreSQL, so any machine can serve any visitor.
// Onelease does not replicate that database; docs/replicated-database.md has a recipe that does.
//
// Without arguments the program is a plugin, which that page deploys. Try it on a private network, with an
// empty database of yours:
//
//	go -C examples/board build
//	echo 'database = "host=127.0.0.1 user=board sslmode=disable"' > board.toml
//	onelease simnet --plugin examples/board/board --settings board.toml --allow-network
//	curl --fail -x http://127.0.0.1:4444 http://plugin.i2p/
//
// With flags it links Onelease, and is a machine of a cluster itself. Each machine then needs an i2pd that is
// set up as in docs/edges.md, and DATABASE_URL in its environment:
//
//	board -address 10.0.0.1:7660                                # on the first machine
//	onelease cluster invite --dir state --uses 2 > token
//	board -address 10.0.0.2:7660 -token-file token              # on the second
//	board -address 10.0.0.3:7660 -token-file token              # on the third
//	onelease status --dir state
//
// The directory is a module, so that Onelease itself requires no database driver. To start from it, copy
// it, and run:
//
//	go mod edit -dropreplace github.com/onelease/onelease -droprequire github.com/onelease/onelease
//	go mod tidy
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"os/signal"
	"syscall"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/machine"
)

func main() {
	if len(os.Args) == 1 {
		backend.Serve(&plugin{}, backend.ServeName("board")) // does not return
	}
	err := runMachine()
	if errors.Is(err, onelease.ErrPatience) {
		log.Print(err) // some requests took too long, but the stop is complete
	} else if err != nil {
		log.Fatal(err)
	}
}

func runMachine() error {
	var options machine.Options
	flag.StringVar(&options.Address, "address", "", "`host:port` at which the other machines reach this one")
	flag.StringVar(&options.Name, "name", "", "name of this machine; by default a random one")
	tokenFile := flag.String("token-file", "", "`file` with the token to join with; without one, the first start creates a cluster")
	dir := flag.String("dir", "state", "`directory` for the site's keys and the cluster's state")
	edge := flag.String("edge", "/var/lib/i2pd", "data `directory` of this machine's i2pd")
	flag.Parse()
	if *tokenFile != "" {
		token, err := os.ReadFile(*tokenFile)
		if err != nil {
			return err
		}
		if len(token) == 0 {
			return fmt.Errorf("%s is empty: create a token with onelease cluster invite", *tokenFile)
		}
		options.Token = string(token)
	}

	url := os.Getenv("DATABASE_URL")
	if url == "" {
		return errors.New("DATABASE_URL is not set: give one such as postgres://board:PASSWORD@10.0.0.9/board")
	}
	db, err := openDatabase(url)
	if err != nil {
		return fmt.Errorf("DATABASE_URL: %w", err)
	}
	defer db.Close()

	m, err := machine.Start(onelease.Config{
		Dir:     *dir,
		Routers: []onelease.Router{{Name: "a", Edge: *edge}},
		Service: service(store{db}),
	}, options)
	if err != nil {
		return err
	}
	fmt.Printf("http://%s/\n", m.Address())

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop) // a second Ctrl-C exits immediately
	select {
	case <-ctx.Done():
	case <-m.Done():
	}
	return m.Close()
}
