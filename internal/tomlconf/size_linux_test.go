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

func TestManyUnknownKeys(t *testing.T) {
	var text strings.Builder
	for i := range 50_000 {
		fmt.Fprintf(&text, "k%d = 1\n", i)
	}
	start := cpuTime(t)
	err := Decode([]byte(text.String()), new(savedFile))
	if took := cpuTime(t) - start; err == nil || !strings.HasSuffix(err.Error(), "(and 49999 more)") || took > 10*time.Second {
		t.Errorf("50,000 unknown keys took %v of processor time, error %v; want at most 10s, and their number", took, err)
	}
}

func TestLongDottedKey(t *testing.T) {
	text := strings.Repeat("a.", 100_000) + "a = 1\n"
	start := cpuTime(t)
	err := Decode([]byte(text), new(savedFile))
	if took := cpuTime(t) - start; err == nil || took > 10*time.Second {
		t.Errorf("a key of 100,000 parts took %v of processor time, and was refused: %v; want at most 10s, and true", took, err != nil)
	}
}

// TestManyKnownKeys has the kinds of key that the decoder accepts, although no tag has their name.
func TestManyKnownKeys(t *testing.T) {
	type Embedded struct{ Inner int }
	var config struct {
		Items []*struct {
			Embedded
			Tagged   int `toml:"my-key"`
			Untagged int
			Free     map[string]any `toml:"free"`
		} `toml:"item"`
	}
	text := strings.Repeat("[[item]]\ninner = 1\nMY-KEY = 2\nuntagged = 3\n[item.free]\nany.thing = 4\n", 20)
	if err := Decode([]byte(text), &config); err != nil || len(config.Items) != 20 {
		t.Errorf("decoded %d items with error %v, want 20", len(config.Items), err)
	}
}
