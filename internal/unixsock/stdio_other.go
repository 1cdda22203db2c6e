//go:build !unix

package unixsock

import (
	"errors"
	"net"
	"os"
)

// SendStdio fails with errors.ErrUnsupported.
func SendStdio(net.Conn, [3]*os.File) error { return errors.ErrUnsupported }

// ReceiveStdio fails with errors.ErrUnsupported.
func ReceiveStdio(net.Conn) (stdio [3]*os.File, err error) { return stdio, errors.ErrUnsupported }
