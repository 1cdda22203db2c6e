package edgedir

import (
	"bufio"
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
)

// Listener returns the inode of the socket at which i2pd accepts NTCP2 over IPv4, or 0 if that is not in
// this network namespace. It identifies the process even in a sandbox that hides other processes.
func (e *Edge) Listener() uint64 {
	return e.listenerAt(cmp.Or(e.config.ntcp2Port(), e.publishedPort())).inode
}

// listenerAt returns i2pd's listener at a port, or the zero value.
func (e *Edge) listenerAt(port uint16) listener {
	info, err := os.Stat(filepath.Join(e.Dir, infoFile))
	if err != nil {
		return listener{}
	}
	table, err := os.Open("/proc/net/tcp")
	if err != nil {
		return listener{}
	}
	defer table.Close()

	const addressColumn, stateColumn, queueColumn, userColumn, inodeColumn = 1, 3, 4, 7, 9
	const listening = "0A"
	suffix := fmt.Sprintf(":%04X", port)
	user := fmt.Sprint(info.Sys().(*syscall.Stat_t).Uid) // excludes a container's port forwarder
	var found [][]string
	for rows := bufio.NewScanner(table); rows.Scan(); {
		row := strings.Fields(rows.Text())
		if len(row) <= inodeColumn || row[stateColumn] != listening {
			continue
		}
		if strings.HasSuffix(row[addressColumn], suffix) && row[userColumn] == user {
			found = append(found, row)
		}
	}
	if len(found) != 1 {
		return listener{}
	}

	var l listener
	_, queue, _ := strings.Cut(found[0][queueColumn], ":")
	l.inode, _ = strconv.ParseUint(found[0][inodeColumn], 10, 64) // 0 after an error
	l.waiting, _ = strconv.ParseUint(queue, 16, 64)
	return l
}
