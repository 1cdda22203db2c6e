// Command samvisit requests a page with sam3, which names no port, and prints the first line of the reply. With
// a second argument it sends that as a datagram instead.
package main

import (
	"bufio"
	"crypto/rand"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/eyedeekay/sam3"
)

func must[T any](v T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return v
}

func main() {
	time.AfterFunc(time.Minute, func() { log.Fatal("no reply") })
	host := os.Args[1]
	sam := must(sam3.NewSAM("127.0.0.1:7656"))
	site := must(sam.Lookup(host))
	keys := must(sam.NewKeys(sam3.Sig_EdDSA_SHA512_Ed25519))

	if len(os.Args) > 2 {
		session := must(sam.NewDatagramSession(rand.Text(), keys, nil, 0))
		must(session.WriteTo([]byte(os.Args[2]), site))
		reply := make([]byte, 100)
		n, _, err := session.ReadFrom(reply)
		fmt.Printf("%s\n", reply[:must(n, err)])
		return
	}
	conn := must(must(sam.NewStreamSession(rand.Text(), keys, nil)).DialI2P(site))
	defer conn.Close()
	fmt.Fprintf(conn, "GET / HTTP/1.1\r\nHost: %s\r\nConnection: close\r\n\r\n", host)
	fmt.Print(must(bufio.NewReader(conn).ReadString('\n')))
}
