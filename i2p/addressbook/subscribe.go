package addressbook

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"math/rand/v2"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/atomicfile"
	"github.com/onelease/onelease/internal/retry"
	"github.com/onelease/onelease/internal/userfile"
)

const (
	// maxFeed is the maximum size of a feed after decompression. The largest public feeds have a
	// few megabytes.
	maxFeed = 16 << 20
	// maxSubscribed is the maximum number of names from all feeds together.
	maxSubscribed = 50_000
	// maxFile is the maximum size of a local file. It leaves room for maxSubscribed names.
	maxFile = 64 << 20

	fetchTimeout  = 10 * time.Minute
	fetchInterval = 12 * time.Hour // as in stock routers
	minRetryDelay = 30 * time.Second
	maxRetryDelay = time.Hour
)

// A Dialer opens streams in I2P.
type Dialer interface {
	DialContext(ctx context.Context, network, address string) (net.Conn, error)
}

// Connect opens a new, unpublished Destination for one fetch, so that a feed's server does not
// learn any of the operator's Destinations. The Book calls release when it is done.
type Connect func(ctx context.Context) (d Dialer, release func(), err error)

// subscribe fetches the subscriptions until ctx is canceled. The first round is sequential, because
// the first feed to list a name wins, and because one feed may provide the host name of the next
// feed.
func (b *Book) subscribe(ctx context.Context) {
	var feeds sync.WaitGroup
	defer feeds.Wait()
	defer close(b.fetched)
	for _, url := range b.config.Subscriptions {
		ok := b.update(ctx, url)
		feeds.Go(func() {
			for backoff := (retry.Backoff{Min: minRetryDelay, Max: maxRetryDelay}); ; ok = b.update(ctx, url) {
				wait := fetchInterval
				if ok {
					backoff.Reset()
				} else {
					wait = backoff.Next()
				}
				if !retry.Sleep(ctx, wait*3/4+rand.N(wait/2)) {
					return
				}
			}
		})
	}
}

// update fetches one feed, and reports whether that succeeded.
func (b *Book) update(ctx context.Context, url string) bool {
	entries, err := b.fetch(ctx, url)
	if err != nil {
		if ctx.Err() == nil {
			b.log.Warn("cannot fetch subscription; keeping the known names", "err", err)
		}
		return false
	}
	changed, dropped := b.merge(entries)
	if dropped > 0 {
		b.log.Warn("too many subscribed names; dropping new ones", "limit", maxSubscribed, "dropped", dropped)
	}
	if changed > 0 {
		if err := b.saveCache(); err != nil {
			b.log.Warn("cannot save subscribed names", "err", err)
		}
	}
	b.log.Info("subscription fetched", "entries", len(entries), "new", changed)
	return true
}

func (b *Book) fetch(ctx context.Context, url string) ([]entry, error) {
	ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return nil, err
	}
	// The request has i2pd's User-Agent, and no ETag or date, which would link one fetch to the next.
	request.Header.Set("User-Agent", "Wget/1.11.4")
	text, err := b.get(request)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", request.URL.Host, err)
	}
	entries, skipped := parseHosts(text)
	if skipped != nil && len(entries) == 0 {
		return nil, fmt.Errorf("%s: not a hosts.txt file: %w", request.URL.Host, skipped)
	}
	return entries, nil
}

func (b *Book) get(request *http.Request) (string, error) {
	dialer, release, err := b.connect(request.Context())
	if err != nil {
		return "", err
	}
	defer release()
	dial := func(ctx context.Context, network, address string) (net.Conn, error) {
		host, port, _ := net.SplitHostPort(address)
		if dest, ok := b.find(i2p.HostName(host)); ok {
			address = net.JoinHostPort(dest.Base32(), port)
		}
		return dialer.DialContext(ctx, network, address)
	}
	client := http.Client{Transport: &http.Transport{
		DialContext:            dial,
		DisableKeepAlives:      true,
		MaxResponseHeaderBytes: 64 << 10,
	}}
	response, err := client.Do(request)
	if err != nil {
		return "", errors.Unwrap(err) // without the URL, whose path may be a secret
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return "", fmt.Errorf("HTTP status %d", response.StatusCode)
	}
	body, err := io.ReadAll(io.LimitReader(response.Body, maxFeed+1))
	if len(body) > maxFeed {
		err = fmt.Errorf("the feed is larger than %d MiB", maxFeed>>20)
	}
	return string(body), err
}

// merge adds the entries of a feed.
func (b *Book) merge(entries []entry) (changed, dropped int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, e := range entries {
		switch _, known := b.subscribed[e.name]; {
		case reserved(e.name):
		case !known && len(b.subscribed) >= maxSubscribed:
			dropped++
		case e.addTo(b.subscribed):
			changed++
		}
	}
	return changed, dropped
}

const cacheHeader = "# Names from subscriptions. Onelease rewrites this file.\n"

// loadCache loads the cache. It rejects a file that saveCache did not write, because saveCache
// would overwrite it.
func (b *Book) loadCache() error {
	if b.config.HostsCache == "" {
		return nil
	}
	content, err := userfile.Read(b.config.HostsCache, maxFile, "hosts-cache")
	switch {
	case errors.Is(err, fs.ErrNotExist), err == nil && len(content) == 0:
		return b.saveCache()
	case err != nil:
		return err
	case !bytes.HasPrefix(userfile.Text(content), []byte(strings.TrimSpace(cacheHeader))):
		return userfile.Mistake(fmt.Errorf("hosts-cache %s is not an Onelease cache and would be overwritten: name a new file", b.config.HostsCache))
	}
	entries, _ := parseHosts(string(content)) // the next fetch restores a damaged line
	b.merge(entries)
	return nil
}

func (b *Book) saveCache() error {
	if b.config.HostsCache == "" {
		return nil
	}
	b.saveMu.Lock()
	defer b.saveMu.Unlock()
	b.mu.Lock()
	names := maps.Clone(b.subscribed)
	b.mu.Unlock()
	text := []byte(cacheHeader)
	for _, name := range slices.Sorted(maps.Keys(names)) {
		text = fmt.Appendf(text, "%s=%s\n", name, names[name].Base64())
	}
	return atomicfile.Replace(b.config.HostsCache, text, 0o600)
}
