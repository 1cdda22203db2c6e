//go:build linux

package clients

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"path/filepath"
	"regexp"
	"strconv"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/test/i2pd"
	"github.com/onelease/onelease/test/javai2p"
	"github.com/onelease/onelease/test/programs"
	"github.com/onelease/onelease/test/testkit"
)

// TestFinishedPagesEndNormally has visitors that close their streams after a small page, before the site does.
// Java I2P sends about half of its CLOSEs only after 90 s.
func TestFinishedPagesEndNormally(t *testing.T) {
	i2pd.Require(t)
	t.Parallel()
	const (
		pages = 20
		// A page needs the response, the ack of the visitor's CLOSE, and ours with two repeats. The rest allows for
		// a separate SYN reply, and for the second copy that i2pd gets of the first two packets.
		maxPackets = 8
		proxyPort  = 4445
	)
	keys, admin := testkit.Must(i2p.GenerateKeys()), testkit.ReserveAddr(t)
	address := keys.Destination.Base32()
	root := filepath.Dir(testkit.TempFile(t, "index.html", "hello", 0o644))
	network := i2pd.Start(t, i2pd.Config{Version: i2pd.Newest})
	edge := startRouter(t, network, nil)
	start(t, programs.Build(t, "cmd/onelease"), "up", "--dir", filepath.Join(t.TempDir(), "site"), "--keys", testkit.TempFile(t, "site.dat", string(keys.Bytes()), 0o600),
		"--router", "a="+edge.Dir(), "--admin", admin, "--builtin", "site", "--set", fmt.Sprintf("site.root=%q", root))

	const tunnel = "[proxy]\ntype = httpproxy\nport = %d\nkeys = transient-proxy\ninbound.length = 1\noutbound.length = 1\n"
	startRouter(t, network, map[string]string{"tunnels.conf": fmt.Sprintf(tunnel, proxyPort)})
	java := javai2p.Start(t, network, javai2p.Config{})[0].OpenVisitor(t, javai2p.VisitorOptions{})

	for name, dial := range map[string]func() (net.Conn, error){
		"i2pd":     func() (net.Conn, error) { return net.Dial("tcp", fmt.Sprint("127.0.0.1:", proxyPort)) },
		"Java I2P": func() (net.Conn, error) { return java.Dial(t.Context(), address) },
	} {
		t.Run(name, func(t *testing.T) {
			awaitEnds := func() {
				await(t, "all streams have ended", func() bool { return streamMetrics(t, admin)["open"] == 0 })
			}
			await(t, "the site responds", func() bool { return readPageAndClose(dial, address) == nil })
			awaitEnds()

			before := streamMetrics(t, admin)
			for range pages {
				testkit.Check(t, readPageAndClose(dial, address))
			}
			awaitEnds()

			after := streamMetrics(t, admin)
			added := func(name string) int { return after[name+"_total"] - before[name+"_total"] }
			t.Logf("%d pages cost %d packets, %d retransmissions and %d timeouts", pages, added("packets_out"), added("retransmits"), added("timeouts"))
			if added("timeouts") != 0 || added("packets_out") > maxPackets*pages {
				t.Errorf("want no timeout, and at most %d packets for each page", maxPackets)
			}
		})
	}
}

// readPageAndClose requests a page as a browser does, which lets the connection stay open, and then closes that.
func readPageAndClose(dial func() (net.Conn, error), address string) error {
	conn, err := dial()
	if err != nil {
		return err
	}
	defer conn.Close()

	conn.SetDeadline(time.Now().Add(time.Minute))
	fmt.Fprintf(conn, "GET http://%s/ HTTP/1.1\r\nHost: %[1]s\r\n\r\n", address)
	response, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		return err
	}
	if body, err := io.ReadAll(response.Body); err != nil || string(body) != "hello" {
		return fmt.Errorf("read %.100q with error %v, want the page", body, err)
	}
	return nil
}

var streamMetric = regexp.MustCompile(`(?m)^onelease_streams_(\w+) (\d+)$`)

// streamMetrics returns the metrics of streams, by the ends of their names.
func streamMetrics(t *testing.T, admin string) map[string]int {
	response := testkit.Must(http.Get("http://" + admin + "/metrics"))
	defer response.Body.Close()

	metrics := map[string]int{}
	for _, match := range streamMetric.FindAllStringSubmatch(string(testkit.Must(io.ReadAll(response.Body))), -1) {
		metrics[match[1]] = testkit.Must(strconv.Atoi(match[2]))
	}
	if metrics["packets_out_total"] == 0 {
		t.Fatalf("metrics of streams = %v, want packets that were sent", metrics)
	}
	return metrics
}
