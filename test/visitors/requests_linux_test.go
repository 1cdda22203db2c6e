package visitors

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/http/httputil"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/onelease/onelease/backend/servicetest"
	"github.com/onelease/onelease/i2p/streaming"
	"github.com/onelease/onelease/internal/retry"
	"github.com/onelease/onelease/test/testkit"
)

// b32 is a placeholder for the site's address in requests and responses, since each machine has its
// own keys.
var b32 = strings.Repeat("s", 52) + ".b32.i2p"

// guessedHosts are the host names and addresses that the visitor tries. They are correct only for
// alice.
var guessedHosts = []string{alice.name, alice.ip, alice.domain, alice.fullName(), alice.name + ".local", "127.0.0.1:8080", "localhost:8080", b32 + ":8080"}

func request(method, target, host string, header ...string) string {
	lines := append([]string{method + " " + target + " HTTP/1.1", "Host: " + host, "Connection: close"}, header...)
	return strings.Join(lines, "\r\n") + "\r\n\r\n"
}

func get(target string, header ...string) string { return request("GET", target, b32, header...) }

// midpointDate is a date between the modification times of alice's files and bob's files.
var midpointDate = time.Unix(16e8, 0).UTC().Format(http.TimeFormat)

// fixedRequests returns ordinary and malformed requests for any web server.
func fixedRequests() []string {
	all := []string{
		request("HEAD", "/", b32), request("POST", "/", b32, "Content-Length: 1") + "x", request("OPTIONS", "*", b32),
		request("OPTIONS", "/", b32), request("TRACE", "/", b32), request("CONNECT", "far.example:80", b32),
		request("POST", "/", b32, "Transfer-Encoding: odd"), request("GET", "/", "a..b"), request("GET", "/", ""),
		"GET / HTTP/1.0\r\n\r\n", "GET / HTTP/1.1\r\n\r\n", "hello\r\n\r\n", "GET / HTTP/9.9\r\nHost: a\r\n\r\n", "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n",
		"GET / HTTP/1.1\r\nHost: " + b32 + "\r\n\r\n" + get("/", "Expect: nothing"),
		get("/", "Expect: nothing"), get("/", "X-Long: "+strings.Repeat("x", 9000)), get("/" + strings.Repeat("x", 9000)), get("/", strings.Split(strings.Repeat("A: b,", 120)+"A: b", ",")...),
		request("HEAD", "/../..", b32), get("x:junk"), get(`http://a"b/`), get("*"),
		get("/big.txt", "Accept-Encoding: gzip"), get("/big.txt", "Range: bytes=5-9"), get("/big.txt", "Range: bytes=99999-"),
		get("/", "If-Modified-Since: "+midpointDate), get("/", "If-Unmodified-Since: "+midpointDate),
		get("/", "Range: bytes=0-1", "If-Range: "+alice.fileTime.UTC().Format(http.TimeFormat)),
		get("/", "Connection: Upgrade, HTTP2-Settings", "Upgrade: h2c", "HTTP2-Settings: "),
	}
	for _, path := range []string{
		"/", "/index.html", "/big.txt", "/dir", "/dir/", "/missing", "/.secret", "/../hosts", "/%2e%2e/hosts", "/a%00", "/%zz", "/index.html/x",
	} {
		all = append(all, get(path))
	}
	for _, guess := range guessedHosts {
		all = append(all, request("GET", "/", guess), request("GET", "/dir", guess), get("http://"+guess+"/"), get("x:http://"+guess+"/"),
			get("/dir?a=//"+guess+"&b=http://"+guess+"/&c="+url.QueryEscape("https://"+guess)))
	}
	return all
}

// generatedRequests returns n pseudo-random requests, from a fixed seed, that contain guesses
// wherever the mock target echoes or compares them. A third of the requests are corrupted.
func generatedRequests(n int) (all []string) {
	random := rand.New(rand.NewPCG(140, 1))
	pick := func(from ...string) string { return from[random.IntN(len(from))] }
	for range n {
		guess := pick(guessedHosts...)
		text := fmt.Sprintf(pick("%s", "//%s", "http://%s/", "https://u@%s", "HTTP://%s/x", "ws://%s", "<http://%s/>", "0; url=//%s", "/?u=http://%s",
			"default-src %s", "a=b; Domain=%s", "http%%3A%%2F%%2F%s"), guess)
		name := pick("Location", "Content-Location", "Link", "Refresh", "Set-Cookie", "Content-Security-Policy", "Access-Control-Allow-Origin", "X-Other")
		target := pick("/echo", "/echo", "/echo", pick(mockPaths...)) + "?" + url.Values{name: {text}}.Encode()
		r := request(pick("GET", "GET", "HEAD", "DELETE"), pick("", "", "", "http://"+guess, "x:")+target, pick(b32, guess, "site.i2p"),
			pick("Origin", "Referer", "Destination", "X-Forwarded-Host", "Cookie")+": "+pick("http://"+guess, text))
		// Do not corrupt a request that contains the site's address. The address differs between
		// the machines, so a fragment of it must not reach the target.
		if pos := random.IntN(len(r) - 4); random.IntN(3) == 0 && !strings.Contains(r, b32) && !strings.Contains(r[max(0, pos-19):pos+1], "\nC") {
			r = r[:pos] + pick("\x00", " ", "%", ":", "@", `\`, "\xff", `"`) + r[pos+1:]
		}
		all = append(all, r)
	}
	return all
}

// exchange sends each request to each port on a separate stream, and returns the quoted responses.
func exchange(t *testing.T, world *servicetest.World, ports map[string]uint16, requests []string) map[string]string {
	address := world.Destination().Base32()
	var (
		group     errgroup.Group
		mu        sync.Mutex
		responses = map[string]string{}
	)
	for service, port := range ports {
		for batch := range slices.Chunk(requests, 25) {
			visitor := world.Remote()
			group.Go(func() error {
				for _, r := range batch {
					response, err := send(t.Context(), visitor, world.Address(port), strings.ReplaceAll(r, b32, address))
					if len(response) == 0 {
						return fmt.Errorf("%s: no response to %q: %v", service, r, err)
					}
					mu.Lock()
					responses[fmt.Sprintf("%s: %.300q", service, r)] = strconv.Quote(strings.ReplaceAll(string(unchunk(response)), address, b32))
					mu.Unlock()
				}
				return nil
			})
		}
	}
	testkit.Check(t, group.Wait())
	return responses
}

func send(ctx context.Context, visitor *servicetest.Remote, address, request string) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, testkit.HangLimit)
	defer cancel()
	conn, err := visitor.DialContext(ctx, "tcp", address)
	// So many visitors can overload a busy computer, and the site then refuses some streams.
	for errors.Is(err, streaming.ErrRefused) && retry.Sleep(ctx, time.Second) {
		conn, err = visitor.DialContext(ctx, "tcp", address)
	}
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	conn.SetDeadline(time.Now().Add(testkit.HangLimit))
	io.WriteString(conn, request)
	return io.ReadAll(conn)
}

var chunkedHead = regexp.MustCompile(`\r\nTransfer-Encoding: chunked\r\n(?:[^\r]+\r\n)*\r\n`)

// unchunk joins the chunks of each body, because chunk sizes depend on timing. It keeps the
// trailers.
func unchunk(response []byte) []byte {
	match := chunkedHead.FindIndex(response)
	if match == nil {
		return response
	}
	in := bufio.NewReader(bytes.NewReader(response[match[1]:]))
	body, _ := io.ReadAll(httputil.NewChunkedReader(in))
	rest, _ := io.ReadAll(in)
	return bytes.Join([][]byte{response[:match[1]], body, unchunk(rest)}, nil)
}
