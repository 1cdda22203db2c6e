package tomlconf

import (
	"fmt"
	"strings"
	"syscall"
	"testing"
	"time"
)

// TestManyTables checks that reading a file takes linear rather than quadratic time.
func TestManyTables(t *testing.T) {
	var text strings.Builder
	for i := range 5000 {
		fmt.Fprintf(&text, "[[service]]\nname = \"s%d\"\naddress = \"127.0.0.1:%d\"\n[service.settings]\nroot = \"/srv/www/%d\"\n", i, i, i)
	}
	start := cpuTime(t)
	d, err := Read([]byte(text.String()), new(savedFile))
	if took := cpuTime(t) - start; err != nil || took > 10*time.Second {
		t.Errorf("reading 5,000 tables took %v of processor time, error %v; want at most 10s", took, err)
	}
	if line := d.line([]string{"service", "4999", "address"}); line != 4999*5+3 {
		t.Errorf("line of the last address = %d, want 24998", line)
	}
}

// cpuTime returns the processor time that this process has used. Other programs do not prolong it.
func cpuTime(t *testing.T) time.Duration {
	var usage syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &usage); err != nil {
		t.Fatal(err)
	}
	return time.Duration(usage.Utime.Nano())
}
