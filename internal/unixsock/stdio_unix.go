//go:build unix

package unixsock

import (
	"errors"
	"net"
	"os"
	"syscall"
)

var errNoStdio = errors.New("the connection has passed no standard input, output and error")

// SendStdio passes standard input, output and error to the process at the other end of a Unix socket.
func SendStdio(conn net.Conn, stdio [3]*os.File) error {
	socket, ok := conn.(*net.UnixConn)
	if !ok {
		return errors.ErrUnsupported
	}

	rights := syscall.UnixRights(int(stdio[0].Fd()), int(stdio[1].Fd()), int(stdio[2].Fd()))
	_, _, err := socket.WriteMsgUnix([]byte{0}, rights, nil)
	return err
}

// ReceiveStdio returns the files of SendStdio. The caller must close them.
func ReceiveStdio(conn net.Conn) (stdio [3]*os.File, err error) {
	socket, ok := conn.(*net.UnixConn)
	if !ok {
		return stdio, errors.ErrUnsupported
	}

	const descriptorSize = 4
	control := make([]byte, syscall.CmsgSpace(len(stdio)*descriptorSize))
	_, size, _, _, err := socket.ReadMsgUnix(make([]byte, 1), control)
	if err != nil {
		return stdio, err
	}

	var descriptors []int
	messages, _ := syscall.ParseSocketControlMessage(control[:size]) // the count shows a failure
	for _, message := range messages {
		passed, _ := syscall.ParseUnixRights(&message)
		descriptors = append(descriptors, passed...)
	}
	if len(descriptors) != len(stdio) {
		for _, fd := range descriptors {
			syscall.Close(fd)
		}
		return stdio, errNoStdio
	}

	for n, fd := range descriptors {
		stdio[n] = os.NewFile(uintptr(fd), "stdio")
	}
	return stdio, nil
}
