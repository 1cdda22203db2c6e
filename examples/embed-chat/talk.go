package main

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"

	"github.com/onelease/onelease/test/embedded"
)

// A chatClient is the client side of a connection to the room.
type chatClient struct {
	conn  net.Conn
	lines *bufio.Reader
}

// dialRoom connects to the room and returns the client and the room's greeting.
func dialRoom(ctx context.Context, remote *embedded.Remote, address string) (*chatClient, string, error) {
	conn, err := remote.DialContext(ctx, "i2p", address)
	if err != nil {
		return nil, "", err
	}
	c := &chatClient{conn, bufio.NewReader(conn)}
	greeting, err := c.receive()
	return c, greeting, err
}

func (c *chatClient) send(line string) error {
	_, err := io.WriteString(c.conn, line+"\n")
	return err
}

func (c *chatClient) receive() (string, error) { return c.lines.ReadString('\n') }

// runDemo connects three clients in turn, sends a line from the last, and prints the lines that the
// first receives.
func runDemo(ctx context.Context, network *embedded.Network, address string, out io.Writer) error {
	var clients []*chatClient
	for range 3 {
		c, greeting, err := dialRoom(ctx, network.Remote(), address)
		if err != nil {
			return err
		}
		defer c.conn.Close()
		fmt.Fprint(out, greeting)
		clients = append(clients, c)
	}
	if err := clients[2].send("hello from the third"); err != nil {
		return err
	}
	for range 3 { // two join notices and one greeting
		line, err := clients[0].receive()
		if err != nil {
			return err
		}
		fmt.Fprint(out, "  guest-1 received: ", line)
	}
	return nil
}
