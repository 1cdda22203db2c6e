// Package edgedir reads the data directory of an i2pd that serves as an edge: the only peer of an
// Onelease router. It determines how to connect to that i2pd, whether the i2pd is suitable, and which
// changes to i2pd.conf make it so. It writes no file, and contacts no other program.
//
//	edge, err := edgedir.Read("/var/lib/i2pd")
//	err = edgedir.Refusal(edge.Findings(time.Now()))
//	target, err := edge.Target(netip.AddrPort{}, localAddresses)
//
// This package is unsupported: any release may change, move or delete it.
package edgedir

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router/linkaddr"
	"github.com/onelease/onelease/internal/userfile"
)

// Files in i2pd's data directory.
const (
	infoFile     = "router.info"
	configFile   = "i2pd.conf"
	identityFile = "router.keys" // never read
	keysFile     = "ntcp2.keys"  // the public key, the private key and the IV
	// NetDB is the directory with the RouterInfos that i2pd knows.
	NetDB = "netDb"
)

const (
	ivSize      = 16
	keysSize    = 32 + 32 + ivSize
	maxFileSize = 1 << 20

	infoAttempts   = 10
	infoRetryDelay = 100 * time.Millisecond
)

// An Edge is a snapshot of an i2pd's data directory.
type Edge struct {
	Dir string
	// Info is the i2pd's RouterInfo, with a verified signature.
	Info *i2p.RouterInfo
	// ConfigFile is the path of its i2pd.conf. If that cannot be read, it is "", and ConfigErr is set.
	ConfigFile string
	ConfigErr  error
	// Running is true if the i2pd's process was found. A sandbox may hide it.
	Running bool
	// Memory is the number of bytes that the i2pd may use, if the caller has set it.
	Memory int64

	process   string   // its directory in /proc, if it is Running
	arguments settings // of the command line
	config    settings // of the file and the command line
}

// Read reads a data directory. Its errors are Findings.
func Read(dir string) (*Edge, error) {
	process, arguments := findProcess(dir)
	return read(dir, process, arguments)
}

// NeverRun reports whether dir lacks the file that i2pd writes when it first starts. The directory
// itself may be missing too, since i2pd creates it.
func NeverRun(dir string) bool {
	_, err := os.Stat(filepath.Join(dir, infoFile))
	return errors.Is(err, fs.ErrNotExist) && !isJava(dir)
}

func isJava(dir string) bool {
	return userfile.Exists(filepath.Join(dir, "router.config")) || userfile.Exists(filepath.Join(dir, "router.keys.dat"))
}

// read reads the directory of an i2pd with the given process and command line, which are zero if unknown.
func read(dir, process string, arguments settings) (*Edge, error) {
	if isJava(dir) {
		return nil, &Finding{Java, true, dir + " belongs to Java I2P, which grants a neighbour only four tunnels in 220 s and so cannot be an edge",
			"use its I2CP port instead, as in --router NAME=127.0.0.1:7654"}
	}
	info, err := readInfo(dir)
	if err != nil {
		return nil, err
	}
	e := &Edge{Dir: dir, Info: info, Running: arguments != nil, process: process, arguments: arguments}
	e.readSettings()
	return e, nil
}

// readInfo reads router.info. i2pd rewrites that file in place several times as it starts, so
// readInfo retries if the content is invalid.
func readInfo(dir string) (*i2p.RouterInfo, error) {
	for attempt := 1; ; attempt++ {
		b, err := userfile.Read(filepath.Join(dir, infoFile), i2p.MaxRouterInfo, "RouterInfo")
		if err != nil {
			return nil, unreadable(dir, err)
		}
		info, err := i2p.ParseRouterInfo(b)
		if err == nil {
			err = info.Verify()
		}
		if err == nil {
			return info, nil
		}
		if attempt == infoAttempts {
			return nil, &Finding{Unreadable, true, fmt.Sprintf("%s in %s is damaged: %v", infoFile, dir, err), "restart i2pd, which rewrites it"}
		}
		time.Sleep(infoRetryDelay)
	}
}

func unreadable(dir string, err error) *Finding {
	fix := "name i2pd's data directory, usually /var/lib/i2pd, and start i2pd once"
	if errors.Is(err, fs.ErrPermission) {
		fix = fmt.Sprintf("add this user to i2pd's group (adduser USER i2pd), run cd %s && chmod g+x . && chmod -R g+rX %s %s %s, and log in again",
			userfile.Quote(dir), infoFile, keysFile, NetDB)
	}
	return &Finding{Unreadable, true, "cannot read the edge's directory: " + err.Error(), fix}
}

// Network returns the ID of the edge's I2P network, which is 2 for the public one.
func (e *Edge) Network() int {
	id, _ := strconv.Atoi(e.Info.Options["netId"])
	return id
}

// ntcp2 returns the edge's NTCP2 addresses. The addresses of a firewalled router contain only a
// static key.
func (e *Edge) ntcp2() []i2p.RouterAddress {
	return slices.DeleteFunc(slices.Clone(e.Info.Addresses), func(a i2p.RouterAddress) bool { return a.Style != "NTCP2" })
}

// Target returns the edge's RouterInfo with only the address to connect to. The result has no valid
// signature. If at is valid, it overrides the address. Otherwise the address is chosen from local,
// the machine's own addresses, so that a RouterInfo cannot direct the connection to another
// machine. The connection must come from the address that Source returns. Errors are Findings.
func (e *Edge) Target(at netip.AddrPort, local []netip.Addr) (*i2p.RouterInfo, error) {
	addresses := e.ntcp2()
	if len(addresses) == 0 {
		return nil, noNTCP2
	}
	options := maps.Clone(addresses[0].Options)
	var published []netip.Addr
	for _, a := range addresses {
		options["i"] = cmp.Or(options["i"], a.Options["i"])
		options["port"] = cmp.Or(options["port"], a.Options["port"])
		if host, err := netip.ParseAddr(a.Options["host"]); err == nil && host.Is4() {
			published = append(published, host)
		}
	}
	if at.Addr() == linkaddr.Fixed && linkaddr.Find(local).IsValid() { // as the setup of earlier releases wrote it
		at = netip.AddrPortFrom(e.linkHost(at.Port()), at.Port())
	}
	if !at.IsValid() {
		var err error
		at, err = e.localAddress(published, local, parsePort(options["port"]))
		if err != nil {
			return nil, err
		}
	}
	if options["i"] == "" { // a firewalled i2pd still listens, but does not publish its IV
		iv, err := e.readIV()
		if err != nil {
			return nil, unreadable(e.Dir, err)
		}
		options["i"] = i2p.Base64.EncodeToString(iv)
	}
	options["host"] = at.Addr().Unmap().String()
	options["port"] = strconv.Itoa(int(at.Port()))
	options["v"] = "2"
	target := *e.Info
	target.Addresses = []i2p.RouterAddress{{Style: "NTCP2", Options: options}}
	return &target, nil
}

// IVAdvice returns a warning if the edge will be unusable once i2pd finds itself firewalled, or nil.
func (e *Edge) IVAdvice() *Finding {
	_, err := e.readIV()
	if err == nil {
		return nil
	}
	return &Finding{Unreadable, false, "the edge works only until i2pd finds itself firewalled, since " + keysFile + " is then needed: " + err.Error(), unreadable(e.Dir, err).Fix}
}

// readIV reads the IV at the end of ntcp2.keys, without reading the private key before it.
func (e *Edge) readIV() ([]byte, error) {
	f, err := os.Open(filepath.Join(e.Dir, keysFile))
	if err != nil {
		return nil, err
	}
	defer f.Close()
	iv := make([]byte, ivSize)
	if _, err := f.ReadAt(iv, keysSize-ivSize); err != nil {
		return nil, fmt.Errorf("%s: %w", f.Name(), err)
	}
	return iv, nil
}
