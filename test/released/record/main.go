// Command record writes the golden files that no onelease command produces, below the working
// directory. The script record.sh compiles it against the release.
//
//	record network    run a private network until SIGTERM, and describe it in network/
//	record link       write link/transcript.json, by talking to the router in router/
//	record sessions   write a session store and messages in flight to sessions/
//	record streams    write the records of interrupted streams to streams/
package main

import (
	"context"
	"crypto/ecdh"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"log"
	"net"
	"os"
	"os/signal"
	"sync"
	"syscall"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/ratchet"
	"github.com/onelease/onelease/i2p/router/link"
	"github.com/onelease/onelease/i2p/router/privatenet"
	"github.com/onelease/onelease/test/released/linkscript"
)

func main() {
	commands := map[string]func(){"network": runNetwork, "link": recordLink, "sessions": recordSessions, "streams": recordStreams}
	if len(os.Args) != 2 || commands[os.Args[1]] == nil {
		log.Fatal("usage: record network|link|sessions|streams")
	}
	commands[os.Args[1]]()
}

func check(err error) {
	if err != nil {
		log.Panic(err)
	}
}

func must[T any](v T, err error) T {
	check(err)
	return v
}

func writeJSON(path string, v any) {
	check(os.WriteFile(path, append(must(json.MarshalIndent(v, "", " ")), '\n'), 0o600))
}

func runNetwork() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	network := must(privatenet.Start(ctx, privatenet.Config{Dir: must(os.MkdirTemp("", "network"))}))
	defer network.Close()
	check(os.Mkdir("network/routers", 0o700))
	for i, r := range network.Routers() {
		check(os.WriteFile(fmt.Sprintf("network/routers/routerInfo-%d.dat", i), r.Info().Bytes(), 0o600))
	}
	const file = "id = 99\nrouters = [\"routers\"]\nfloodfill = false\nreseed = []\nsigners = []\n"
	check(os.WriteFile("network/network.toml", []byte(file), 0o600))
	<-ctx.Done()
}

// A party is a Destination with its sessions and LeaseSet.
type party struct {
	*ratchet.Sessions
	leaseSet *i2p.LeaseSet2
	signed   []byte
}

func newParty(config ratchet.Config) party {
	p, keys, now := party{Sessions: must(ratchet.New(config))}, must(i2p.GenerateKeys()), time.Now().Truncate(time.Second)
	end := now.Add(9 * time.Minute)
	p.leaseSet = &i2p.LeaseSet2{
		Destination: keys.Destination, Published: now, Expires: end, Keys: p.Keys(),
		Leases: []i2p.Lease{{Gateway: i2p.Hash{1}, Tunnel: 1, End: end}},
	}
	p.signed = must(p.leaseSet.Sign(keys))
	check(p.SetLeaseSet(p.signed))
	return p
}

func recordLink() {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	router := must(must(link.ReadAccess("router/router.access")).Dial(ctx))
	t := linkscript.Transcript{At: time.Now(), LeaseSet: newParty(ratchet.Config{}).signed, ServerKey: linkscript.ServerKey(router)}
	var mu sync.Mutex
	relay := func(from, to net.Conn) {
		defer to.Close()
		for f, err := linkscript.ReadFrame(from); err == nil; f, err = linkscript.ReadFrame(from) {
			f.FromClient = to == router
			if !f.IsKeepalive() {
				mu.Lock()
				t.Frames = append(t.Frames, f)
				mu.Unlock()
			}
			to.Write(f.Bytes())
		}
	}
	client, tap := net.Pipe()
	var relays sync.WaitGroup
	relays.Go(func() { relay(tap, router) })
	relays.Go(func() { relay(router, tap) })
	check(linkscript.Run(ctx, client, t.LeaseSet))
	relays.Wait()
	writeJSON("link/transcript.json", t)
}

// recordSessions records sessions at several stages, each with a message to the site in flight. The
// message's body is the name of its stage.
func recordSessions() {
	key := must(ecdh.X25519().GenerateKey(rand.Reader))
	store := ratchet.NewCopyStore(nil)
	site, inFlight := newParty(ratchet.Config{Key: key, Store: store}), map[string][]byte{}
	for _, kind := range []i2p.CryptoType{i2p.CryptoX25519, i2p.CryptoMLKEM768} {
		for stage, delivered := range map[string]int{"outgoing handshake": 1, "incoming handshake": 2, "established": 6, "new keys": 40} {
			name := fmt.Sprintf("%s, type %d", stage, kind)
			cloves := []ratchet.Clove{{Delivery: ratchet.ToDestination, Type: ratchet.TypeData, Body: []byte(name)}}
			from, to := newParty(ratchet.Config{Types: []i2p.CryptoType{kind}, NewKeysAfter: 8}), site
			if delivered%2 == 1 {
				from, to = to, from
			}
			session := must(from.To(to.leaseSet))
			for range delivered {
				var m ratchet.Message
				check(to.Open(must(session.Seal(nil, cloves, ratchet.Options{})), &m))
				from, to, session = to, from, m.Session
			}
			inFlight[name] = must(session.Seal(nil, cloves, ratchet.Options{}))
		}
	}
	writeJSON("sessions/messages.json", map[string]any{
		"At":       time.Now(),
		"Key":      key.Bytes(),
		"LeaseSet": site.signed,
		"InFlight": inFlight,
		"Values":   must(store.Take()),
	})
}
