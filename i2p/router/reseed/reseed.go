// Package reseed fetches the first RouterInfos, through which a new router finds the network:
// signed files (su3) from servers that volunteers run, or from a path.
//
//	infos, err := reseed.Fetch(ctx, reseed.Config{})
//	infos, err = reseed.ReadFile("i2pseeds.su3", reseed.Config{}) // without a server
//
// A stock router's netDb folder needs no signature: package netdb loads it.
//
// This package is unsupported: any release may change, move or delete it.
package reseed

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/userfile"
)

// publicServers are the reseed servers that both stock routers use. Debian's i2pd knows their
// signers, and the system can verify their certificates.
var publicServers = []string{
	"https://coconut.incognet.io/",
	"https://i2p.novg.net/",
	"https://reseed-fr.i2pd.xyz/",
	"https://reseed-pl.i2pd.xyz/",
	"https://reseed.diva.exchange/",
	"https://reseed.i2pgit.org/",
	"https://reseed.onion.im/",
	"https://reseed.stormycloud.org/",
	"https://reseed2.i2p.net/",
	"https://www2.mk16.de/",
}

const (
	publicNetwork = 2
	fileName      = "i2pseeds.su3"
	// userAgent is the one that all routers send.
	userAgent = "Wget/1.11.4"
	// A reseed needs minInfos RouterInfos from minServers servers, since a single server could
	// choose all our peers.
	minInfos      = 100
	minServers    = 2
	serverTimeout = time.Minute
	// maxInfoAge is the age up to which i2pd accepts a RouterInfo from a server.
	maxInfoAge = 270 * time.Hour
)

// ErrPrivate means that the public servers were requested for a private network, or by a test.
var ErrPrivate = errors.New("reseed: the public servers are only for routers of the public network: set Servers")

// ErrUnreachable means that no server responded at all, as when the machine is offline.
var ErrUnreachable = errors.New("no server is reachable")

// Config describes where RouterInfos come from. The zero value is for the public network.
type Config struct {
	// Network is the network's ID; 0 means the public one.
	Network int
	// Servers are URLs of folders, each ending in "/". Nil means the public servers.
	Servers []string
	// Signers are the trusted signers. Nil means DefaultSigners.
	Signers Signers
	// Client makes the requests. The default verifies certificates as browsers do.
	Client *http.Client
	// Logger receives the failures of single servers. It defaults to slog.Default().
	Logger *slog.Logger
}

func (c *Config) complete() {
	if c.Network == 0 {
		c.Network = publicNetwork
	}
	if c.Servers == nil {
		c.Servers = publicServers
	}
	if c.Signers == nil {
		c.Signers = DefaultSigners()
	}
	if c.Client == nil {
		transport := http.DefaultTransport.(*http.Transport).Clone()
		transport.DisableCompression = true // Wget does not ask for it
		transport.DisableKeepAlives = true
		c.Client = &http.Client{Transport: transport}
	}
	if c.Logger == nil {
		c.Logger = slog.Default()
	}
}

// checkRedirect allows a few redirects, as i2pd does, but never to plain HTTP, and in a private
// network never to another server. The reseed file is signed, so its origin does not matter
// otherwise.
func (c *Config) checkRedirect(next *http.Request, earlier []*http.Request) error {
	const maxRedirects = 3
	private := c.Network != publicNetwork || testing.Testing()
	if len(earlier) > maxRedirects || next.URL.Scheme != "https" || (private && next.URL.Host != earlier[0].URL.Host) {
		return http.ErrUseLastResponse
	}
	next.Header.Del("Referer") // Wget sends none
	return nil
}

// Fetch queries servers in random order until it has enough RouterInfos from more than one of them.
// It fails only if no server returned any.
func Fetch(ctx context.Context, cfg Config) ([]*i2p.RouterInfo, error) {
	cfg.complete()
	if cfg.Network != publicNetwork || testing.Testing() {
		if slices.ContainsFunc(cfg.Servers, isPublicServer) {
			return nil, ErrPrivate
		}
	}
	client := *cfg.Client
	client.CheckRedirect = cfg.checkRedirect
	var errs []error
	infos := map[i2p.Hash]*i2p.RouterInfo{}
	answered := 0
	reached := false
	for _, i := range rand.Perm(len(cfg.Servers)) {
		if ctx.Err() != nil || (len(infos) >= minInfos && answered >= minServers) {
			break
		}
		some, err := fetch(ctx, &client, cfg.Servers[i], &cfg)
		_, noResponse := err.(*url.Error)
		_, badCertificate := errors.AsType[*tls.CertificateVerificationError](err)
		reached = reached || !noResponse || badCertificate
		if err != nil {
			cfg.Logger.Warn("reseed server failed", "server", cfg.Servers[i], "err", err)
			errs = append(errs, fmt.Errorf("%s: %w", cfg.Servers[i], err))
			continue
		}
		answered++
		for _, ri := range some {
			if known := infos[ri.Hash()]; known == nil || ri.Published.After(known.Published) {
				infos[ri.Hash()] = ri
			}
		}
	}
	if len(infos) == 0 {
		if !reached {
			errs = append(errs, ErrUnreachable)
		}
		return nil, fmt.Errorf("reseed: no server had RouterInfos: %w", errors.Join(append(errs, context.Cause(ctx))...))
	}
	all := make([]*i2p.RouterInfo, 0, len(infos))
	for _, ri := range infos {
		all = append(all, ri)
	}
	return all, nil
}

// isPublicServer reports whether server is one of publicServers. It compares only hosts, so that a
// test cannot reach one through another path.
func isPublicServer(server string) bool {
	u, err := url.Parse(server)
	return err != nil || slices.ContainsFunc(publicServers, func(public string) bool {
		p, _ := url.Parse(public)
		return strings.EqualFold(strings.TrimSuffix(u.Hostname(), "."), p.Hostname())
	})
}

func fetch(ctx context.Context, client *http.Client, server string, cfg *Config) ([]*i2p.RouterInfo, error) {
	if !strings.HasPrefix(server, "https://") {
		return nil, errors.New("want a URL that begins with https://")
	}
	ctx, cancel := context.WithTimeout(ctx, serverTimeout)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, server+fileName+"?netid="+strconv.Itoa(cfg.Network), nil)
	if err != nil {
		return nil, err
	}
	request.Header.Set("User-Agent", userAgent)
	response, err := client.Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("server responded with %s", response.Status)
	}
	infos, err := read(response.Body, cfg)
	if len(infos) == 0 {
		return nil, err
	}
	infos = slices.DeleteFunc(infos, func(ri *i2p.RouterInfo) bool { return time.Since(ri.Published) > maxInfoAge })
	if len(infos) == 0 {
		return nil, fmt.Errorf("all RouterInfos are older than %v: %w", maxInfoAge, ErrOld)
	}
	return infos, nil
}

// ReadFile returns the RouterInfos of a su3 file.
func ReadFile(path string, cfg Config) ([]*i2p.RouterInfo, error) {
	cfg.complete()
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	var content bytes.Buffer
	infos, err := read(io.TeeReader(f, &content), &cfg)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, userfile.ExplainBinary(err, content.Bytes()))
	}
	return infos, nil
}

func read(r io.Reader, cfg *Config) ([]*i2p.RouterInfo, error) {
	b, err := io.ReadAll(io.LimitReader(r, maxFile+1))
	if err != nil {
		return nil, err
	}
	if len(b) > maxFile {
		return nil, fmt.Errorf("more than %d bytes: %w", maxFile, ErrFormat)
	}
	return Parse(b, cfg.Signers, cfg.Network)
}
