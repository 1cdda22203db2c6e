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
	info, err := os.Stat(filepath.Join(e.Dir, infoFile))
	if err != nil {
		return 0
	}
	table, err := os.Open("/proc/net/tcp")
	if err != nil {
		return 0
	}
	defer table.Close()

	const addressColumn, stateColumn, userColumn, inodeColumn = 1, 3, 7, 9
	const listening = "0A"
	port := fmt.Sprintf(":%04X", cmp.Or(e.config.ntcp2Port(), e.publishedPort()))
	user := fmt.Sprint(info.Sys().(*syscall.Stat_t).Uid) // excludes a container's port forwarder
	var inodes []string
	for rows := bufio.NewScanner(table); rows.Scan(); {
		row := strings.Fields(rows.Text())
		if len(row) <= inodeColumn || row[stateColumn] != listening {
			continue
		}
		if strings.HasSuffix(row[addressColumn], port) && row[userColumn] == user {
			inodes = append(inodes, row[inodeColumn])
		}
	}
	if len(inodes) != 1 {
		return 0
	}
	inode, _ := strconv.ParseUint(inodes[0], 10, 64) // 0 after an error
	return inode
}
