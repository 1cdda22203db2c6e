package badinput

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/assembly"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

const (
	samHello   = "HELLO VERSION MIN=3.0 MAX=3.3\n"
	samSession = "SESSION CREATE STYLE=RAW ID=bad DESTINATION=TRANSIENT"
)

// TestBadSAM checks the replies to a series of clients that violate the SAM protocol.
func TestBadSAM(t *testing.T) {
	long, noise := strings.Repeat("x", 10<<20), make([]byte, 1<<20)
	rand.NewChaCha8([32]byte{}).Read(noise)
	whileServing(t, func(v *target) {
		other := testkit.Keys(t).Destination.Base64()
		for _, test := range []struct {
			name, input string
			want        []string // substrings of the last line of the reply
		}{
			{"a line of 10 MB", long, []string{"HELLO REPLY RESULT=I2P_ERROR", "8192 bytes"}},
			{"a HELLO of 10 MB", "HELLO " + long + "\n", []string{"HELLO REPLY RESULT=I2P_ERROR", "8192 bytes"}},
			{"an option of 10 MB", samHello + samSession + " X=" + long + "\n", []string{"SESSION STATUS RESULT=I2P_ERROR", "8192 bytes"}},
			{"a line of 10 MB in a session", samHello + samSession + "\n" + long, []string{"SESSION STATUS RESULT=I2P_ERROR", "8192 bytes"}},
			{"noise", string(noise), []string{"HELLO REPLY RESULT=I2P_ERROR", "UTF-8"}},
			{"noise in a session", samHello + samSession + "\n" + string(noise), []string{"SESSION STATUS RESULT=I2P_ERROR", "UTF-8"}},
			{"HTTP", "GET / HTTP/1.1\r\nHost: x\r\n\r\n", []string{"HELLO REPLY RESULT=I2P_ERROR", "HELLO VERSION"}},
			{"empty lines, and a short one", "\n\n\nx\n", []string{"HELLO REPLY RESULT=I2P_ERROR", "HELLO VERSION"}},
			{"SAM 4", "HELLO VERSION MIN=4.0\n", []string{"RESULT=NOVERSION", "3.3"}},
			{"an invalid version", "HELLO VERSION MIN=new\n", []string{"I2P_ERROR", "MIN=new", "3.3"}},
			{"no HELLO", samSession + "\n", []string{"HELLO REPLY RESULT=I2P_ERROR", "HELLO VERSION"}},
			{"streams", samHello + "STREAM CONNECT ID=x\n", []string{"I2P_ERROR", "STREAM", "RAW SEND"}},
			{"an unsupported style", samHello + "SESSION CREATE STYLE=STREAM ID=x DESTINATION=TRANSIENT\n", []string{"STYLE=STREAM", "STYLE=RAW"}},
			{"another Destination", samHello + "SESSION CREATE STYLE=RAW ID=x DESTINATION=" + other + "\n", []string{"INVALID_KEY", v.keys.Destination.Base32(), "TRANSIENT"}},
			{"no ID", samHello + "SESSION CREATE STYLE=RAW DESTINATION=TRANSIENT\n", []string{"INVALID_ID", "ID"}},
			{"an invalid port", samHello + samSession + " LISTEN_PORT=70000\n", []string{"I2P_ERROR", "LISTEN_PORT", "65535"}},
			{"an invalid protocol", samHello + samSession + " PROTOCOL=many\n", []string{"I2P_ERROR", "PROTOCOL", "many"}},
			{"an option twice", samHello + samSession + " X=1 X=2\n", []string{"I2P_ERROR", `X`, "twice"}},
			{"an open quote", samHello + samSession + " X=\"1\n", []string{"I2P_ERROR", "quote"}},
			{"1000 options", samHello + samSession + manyOptions(1000) + "\n", []string{"I2P_ERROR", "128 options"}},
			{"a packet without SIZE", samHello + samSession + "\nRAW SEND DESTINATION=" + other + "\n", []string{"I2P_ERROR", "SIZE=n"}},
			{"a packet too large", samHello + samSession + "\nRAW SEND DESTINATION=" + other + " SIZE=70000\n", []string{"I2P_ERROR", "65536"}},
			{"half a packet", samHello + samSession + "\nRAW SEND DESTINATION=" + other + " SIZE=1000\nhalf", []string{"SESSION STATUS RESULT=OK"}},
			{"a packet to an invalid Destination", samHello + samSession + " SEND_STATUS=true\nRAW SEND ID=7 DESTINATION=~~~~ SIZE=1\n.", []string{"RAW STATUS ID=7 RESULT="}},
			// As with stock routers, a non-SAM option applies to the I2CP session. This client may
			// not change that session, so the option is ignored.
			{"an unknown option", samHello + samSession + " inbound.quantity=9 frobnicate=yes\n", []string{"SESSION STATUS RESULT=OK"}},
		} {
			v.expect(test.name, v.sam(test.input), test.want...)
		}
	})
}

func manyOptions(n int) string {
	var b strings.Builder
	for i := range n {
		fmt.Fprintf(&b, " o%d", i)
	}
	return b.String()
}

// sam writes input to a serving frontend's SAM server, closes the write side, and returns the last
// line of the reply.
func (v *target) sam(input string) string {
	v.t.Helper()
	conn, err := assembly.SiteOf(v.node).Frontend("a").DialSAM(context.Background())
	if err != nil {
		v.t.Fatal(err)
	}
	defer conn.Close()
	conn.SetDeadline(time.Now().Add(10 * time.Second))
	done := make(chan struct{})
	go func() {
		defer close(done)
		io.WriteString(conn, input) // the server may close the connection at any time
		conn.(interface{ CloseWrite() error }).CloseWrite()
	}()
	reply, err := io.ReadAll(conn)
	if err != nil {
		v.t.Errorf("reading the reply to %.60q: %v", input, err)
	}
	conn.Close()
	<-done
	lines := strings.Split(strings.TrimSpace(string(reply)), "\n")
	return lines[len(lines)-1]
}

// TestManyConnections checks that idle SAM clients beyond the connection limit cause new clients to
// be refused only until the idle ones time out.
func TestManyConnections(t *testing.T) {
	switches.SkipUnlessLong(t)
	whileServing(t, func(v *target) {
		for range 300 {
			conn, err := assembly.SiteOf(v.node).Frontend("a").DialSAM(context.Background())
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()
		}
		synctest.Wait() // wait until all are accepted
		v.expect("one too many", v.sam(samHello), "HELLO REPLY RESULT=I2P_ERROR", "connections are taken", "close some")
		time.Sleep(90 * time.Second) // idle clients time out
		v.expect("later", v.sam(samHello), "HELLO REPLY RESULT=OK")
	})
}

// TestBadKeyFiles checks that a key file error names the file, the reason and the fix.
func TestBadKeyFiles(t *testing.T) {
	valid := testkit.Keys(t).Bytes()
	flipped := bytes.Clone(valid)
	flipped[len(flipped)-1] ^= 1
	dir := t.TempDir()
	for name, test := range map[string]struct {
		content []byte
		want    []string
	}{
		"empty":     {nil, []string{"want a private key file"}},
		"truncated": {valid[:len(valid)-7], []string{"bytes after the Destination", "want a private key file"}},
		"public":    {valid[:391], []string{"public part", "want a private key file"}},
		"flipped":   {flipped, []string{"does not match", "want a private key file"}},
		"longer":    {append(bytes.Clone(valid), 0), []string{"1 trailing bytes"}},
		"text":      {[]byte("my keys are in the other file\n"), []string{"want a private key file"}},
		"half PRIV": {[]byte(i2p.Base64.EncodeToString(valid)[:700]), []string{"want a private key file"}},
		"huge":      {make([]byte, 1<<20), []string{"the key file may have at most 16 KiB"}},
	} {
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path, test.content, 0o600); err != nil {
			t.Fatal(err)
		}
		_, err := i2p.ReadKeyFile(path)
		if err == nil {
			t.Errorf("%s: ReadKeyFile succeeded, want an error", name)
			continue
		}
		for _, word := range append(test.want, path) {
			if !strings.Contains(err.Error(), word) {
				t.Errorf("%s: error = %q, want it to contain %q", name, err, word)
			}
		}
		if secret := i2p.Base64.EncodeToString(valid[len(valid)-32:])[:20]; strings.Contains(err.Error(), secret) {
			t.Errorf("%s: error contains the private key", name)
		}
	}
}
