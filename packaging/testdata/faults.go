// testunits.sh adds this file to a program's source, to give it bugs that signals trigger.

package main

import (
	"bytes"
	"os"
	"os/signal"
	"sync"
	"syscall"
)

func init() {
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGUSR1, syscall.SIGALRM, syscall.SIGPWR)
	go misbehave(signals)
}

func misbehave(signals <-chan os.Signal) {
	switch <-signals {
	case syscall.SIGUSR1:
		var leak [][]byte
		for range 2048 { // MiB; the limit protects a machine whose cgroup does not
			leak = append(leak, bytes.Repeat([]byte{1}, 1<<20))
		}
	case syscall.SIGALRM:
		panic("a bug")
	case syscall.SIGPWR:
		new(sync.Mutex).Unlock() // a fatal error
	}
}
