// Package webconsole reads two pages of i2pd's web console. The first lists the LeaseSets in the
// router's netDB; a stock router shows leases only there, and only if it is a floodfill. The second
// lists the Destinations that the router hosts, except those of I2CP clients.
//
//	page, err := webconsole.Get(ctx, "127.0.0.1:7070", time.Local)
//	ls, ok := page.LeaseSets[hash]
//	hosted, err := webconsole.GetHosted(ctx, "127.0.0.1:7070")
//
// The package supports only i2pd's English console. Hashes are plain arrays rather than i2p.Hash,
// because tests use this package as an independent reference for the project's own results.
//
// This package is unsupported: any release may change, move or delete it.
package webconsole

import (
	"context"
	"encoding/base32"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"strconv"
	"strings"
	"time"
)

// A LeaseSet is a LeaseSet as a floodfill stores it.
type LeaseSet struct {
	Hash      [32]byte // of the Destination
	StoreType int      // 1 LeaseSet, 3 LeaseSet2, 5 encrypted, 7 Meta
	Expires   time.Time
	Valid     bool    // the router has verified the signature
	Leases    []Lease // includes those that expired less than 51 s ago; none for types 5 and 7
}

// A Lease is one inbound tunnel of a LeaseSet.
type Lease struct {
	Gateway  [32]byte // hash of the router
	TunnelID uint32
	End      time.Time // 1 s resolution in a LeaseSet2
}

// A Page is the content of one router's LeaseSets page.
type Page struct {
	// Floodfill is false if the router reports that it is not a floodfill. It then shows no
	// LeaseSets.
	Floodfill bool
	// LeaseSets are keyed by the Destination's hash.
	LeaseSets map[[32]byte]LeaseSet
}

// ErrPage means that a page does not have the format of i2pd 2.45.1 to 2.58. In those versions the
// LeaseSets page differs only in the sentence for an empty list.
var ErrPage = errors.New("unknown webconsole format")

// consoleTime is the layout of the web console's times, which are in the router's time zone.
const consoleTime = "02/01/2006 15:04:05.000"

const leaseSetsHeading = "<b>LeaseSets:</b>"

var (
	consoleBase32 = base32.NewEncoding("abcdefghijklmnopqrstuvwxyz234567").WithPadding(base32.NoPadding)
	consoleBase64 = base64.NewEncoding("ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-~")

	labelLine = regexp.MustCompile(`<label for="slide\d+">([a-z2-7]+)</label>`)
	fieldLine = regexp.MustCompile(`^<b>(Store type|Expires|Gateway|TunnelID|EndDate):</b> (.*)<br>$`)
	countLine = regexp.MustCompile(`^<b>Non Expired Leases: (\d+)</b><br>$`)
)

// notFloodfill matches the text that i2pd 2.45.1 and 2.58 print after the heading if the router is
// not a floodfill.
var notFloodfill = regexp.MustCompile(`^[^<]*(not floodfill|floodfill mode is disabled)`)

// Parse parses the LeaseSets page of a router whose times are in zone. The error is ErrPage.
func Parse(page string, zone *time.Location) (Page, error) {
	_, list, ok := strings.Cut(page, leaseSetsHeading)
	if !ok {
		return Page{}, fmt.Errorf("%w: no heading %q", ErrPage, leaseSetsHeading)
	}
	found := make(map[[32]byte]LeaseSet)
	// Every LeaseSet is a div of its own; before the first there is only the list's head.
	for _, div := range strings.Split(list, `<div class="leaseset listitem`)[1:] {
		ls, err := parseLeaseSet(div, zone)
		if err != nil {
			return Page{}, fmt.Errorf("%w: %w", ErrPage, err)
		}
		found[ls.Hash] = ls
	}
	return Page{Floodfill: !notFloodfill.MatchString(list), LeaseSets: found}, nil
}

func parseLeaseSet(div string, zone *time.Location) (LeaseSet, error) {
	label := labelLine.FindStringSubmatch(div)
	if label == nil {
		return LeaseSet{}, errors.New("LeaseSet without a label")
	}
	ls := LeaseSet{Valid: !strings.Contains(div, `class="invalid"`)}
	if err := decodeHash(&ls.Hash, consoleBase32.DecodeString, label[1]); err != nil {
		return LeaseSet{}, err
	}
	wantLeases := 0
	for line := range strings.Lines(div) {
		line = strings.TrimSpace(line)
		if m := countLine.FindStringSubmatch(line); m != nil {
			wantLeases, _ = strconv.Atoi(m[1]) // the pattern matches only digits
		} else if m := fieldLine.FindStringSubmatch(line); m != nil {
			if err := ls.set(m[1], m[2], zone); err != nil {
				return LeaseSet{}, fmt.Errorf("%s: %w", m[1], err)
			}
		}
	}
	if wantLeases != len(ls.Leases) {
		return LeaseSet{}, fmt.Errorf("%d leases announced, %d found", wantLeases, len(ls.Leases))
	}
	return ls, nil
}

// set stores one field of the page. Gateway starts a new lease, and the lease's other fields follow
// it.
func (ls *LeaseSet) set(field, value string, zone *time.Location) (err error) {
	if field == "Gateway" {
		ls.Leases = append(ls.Leases, Lease{})
	}
	lease := &Lease{}
	if n := len(ls.Leases); n > 0 {
		lease = &ls.Leases[n-1]
	}
	switch field {
	case "Store type":
		ls.StoreType, err = strconv.Atoi(value)
	case "Expires":
		ls.Expires, err = time.ParseInLocation(consoleTime, value, zone)
	case "Gateway":
		err = decodeHash(&lease.Gateway, consoleBase64.DecodeString, value)
	case "TunnelID":
		var id uint64
		id, err = strconv.ParseUint(value, 10, 32)
		lease.TunnelID = uint32(id)
	case "EndDate":
		lease.End, err = time.ParseInLocation(consoleTime, value, zone)
	}
	return err
}

func decodeHash(hash *[32]byte, decode func(string) ([]byte, error), text string) error {
	raw, err := decode(text)
	if err != nil {
		return err
	}
	if len(raw) != len(hash) {
		return fmt.Errorf("hash of %d bytes", len(raw))
	}
	copy(hash[:], raw)
	return nil
}

// maxPage bounds a page of the webconsole, in bytes.
const maxPage = 16 << 20

// ErrAsks means that the web console denied access, because it requires a password or a different
// Host header.
var ErrAsks = errors.New("access to the webconsole is restricted")

// Get fetches and parses the LeaseSets page of the web console at addr, "host:port". The router's
// times are in zone, which is time.Local for a router on this machine. It returns ErrAsks, ErrPage,
// or a connection error.
func Get(ctx context.Context, addr string, zone *time.Location) (Page, error) {
	page, err := fetch(ctx, addr, "leasesets")
	if err != nil {
		return Page{}, err
	}
	return Parse(page, zone)
}

// GetHosted fetches and parses the page that lists the router's local Destinations. It returns the
// same errors as Get.
func GetHosted(ctx context.Context, addr string) (Hosted, error) {
	page, err := fetch(ctx, addr, "local_destinations")
	if err != nil {
		return nil, err
	}
	return ParseHosted(page)
}

// fetch reads one page.
func fetch(ctx context.Context, addr, page string) (string, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+addr+"/?page="+page, nil)
	if err != nil {
		return "", fmt.Errorf("webconsole: %w", err)
	}
	request.Close = true // leave no connection, and no goroutine, behind
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return "", fmt.Errorf("webconsole: %w", err)
	}
	defer response.Body.Close()
	switch response.StatusCode {
	case http.StatusOK:
	case http.StatusUnauthorized, http.StatusForbidden:
		return "", fmt.Errorf("webconsole: %s: %w: see auth and strictheaders in [http] of i2pd.conf", response.Status, ErrAsks)
	default:
		return "", fmt.Errorf("webconsole: %s: %w", response.Status, ErrPage)
	}
	body, err := io.ReadAll(io.LimitReader(response.Body, maxPage))
	if err != nil {
		return "", fmt.Errorf("webconsole: %w", err)
	}
	return string(body), nil
}

// Hosted is a set of Destination hashes. It contains the Destinations that a router hosts for
// tunnels.conf, for its proxies, and for SAM or BOB sessions. It excludes the Destinations of I2CP
// clients.
type Hosted map[[32]byte]bool

const hostedHeading = "<b>Local Destinations:</b>"

// hostedLink matches the link to a local Destination's page. The link of an I2CP client has no b32.
var hostedLink = regexp.MustCompile(`[?&]page=local_destination&b32=([a-z2-7]+)"`)

// ParseHosted parses the page that lists local Destinations, which is the same in i2pd 2.45.1 and
// 2.58. The error is ErrPage.
func ParseHosted(page string) (Hosted, error) {
	_, list, ok := strings.Cut(page, hostedHeading)
	if !ok {
		return nil, fmt.Errorf("%w: no heading %q", ErrPage, hostedHeading)
	}
	hosted := Hosted{}
	for _, link := range hostedLink.FindAllStringSubmatch(list, -1) {
		var hash [32]byte
		if err := decodeHash(&hash, consoleBase32.DecodeString, link[1]); err != nil {
			return nil, fmt.Errorf("%w: %w", ErrPage, err)
		}
		hosted[hash] = true
	}
	return hosted, nil
}
