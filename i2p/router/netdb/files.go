package netdb

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/atomicfile"
	"github.com/onelease/onelease/internal/userfile"
)

// fileHeader starts the file that Save writes. RouterInfos follow, each prefixed with its size in
// two bytes.
const fileHeader = "onelease netdb 1\n"

// maxFile limits a file that Load reads, in bytes. Save writes less.
const maxFile = 64 << 20

// Save writes all RouterInfos to a file, atomically.
func (db *Database) Save(path string) error {
	b := []byte(fileHeader)
	for _, ri := range db.Routers() {
		b = binary.BigEndian.AppendUint16(b, uint16(len(ri.Bytes())))
		b = append(b, ri.Bytes()...)
	}
	if err := atomicfile.Replace(path, b, 0o600); err != nil {
		return fmt.Errorf("save the netDB: %w", err)
	}
	return nil
}

// Load adds the RouterInfos at path: a file from Save, a router.info, or a folder that contains
// such files or a stock router's netDb, at any depth. It returns how many were new and valid. Other
// files are skipped; a missing path is an error.
func (db *Database) Load(path string) (int, error) {
	added := 0
	err := filepath.WalkDir(path, func(name string, entry fs.DirEntry, err error) error {
		if err != nil {
			if name == path {
				return err
			}
			return nil // a stock router may just have removed it
		}
		if entry.IsDir() || (name != path && !isRouterInfoFile(entry.Name())) {
			return nil
		}
		b, err := userfile.Read(name, maxFile, "seed file")
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		} else if err != nil {
			return err
		}
		added += db.loadFile(b)
		return nil
	})
	if err != nil {
		return added, fmt.Errorf("load the netDB: %w", err)
	}
	return added, nil
}

// CheckFile returns an error if path is a file, and not one that Load can read.
func CheckFile(path string) error {
	if info, err := os.Stat(path); err != nil || !info.Mode().IsRegular() {
		return err
	}
	b, err := userfile.Read(path, maxFile, "seed file")
	if err != nil || bytes.HasPrefix(b, []byte(fileHeader)) {
		return err
	}
	if _, err := i2p.ParseRouterInfo(b); err != nil {
		return fmt.Errorf("%s is not a router.info: %w", path, userfile.ExplainBinary(err, b))
	}
	return nil
}

func isRouterInfoFile(name string) bool {
	return name == "router.info" || (strings.HasPrefix(name, "routerInfo-") && strings.HasSuffix(name, ".dat"))
}

func (db *Database) loadFile(b []byte) int {
	list, many := bytes.CutPrefix(b, []byte(fileHeader))
	if !many {
		return db.addBytes(b)
	}
	added := 0
	for len(list) >= 2 {
		size := int(binary.BigEndian.Uint16(list))
		if list = list[2:]; len(list) < size {
			break
		}
		added += db.addBytes(list[:size])
		list = list[size:]
	}
	return added
}

func (db *Database) addBytes(b []byte) int {
	if len(b) > i2p.MaxRouterInfo {
		return 0
	}
	ri, err := i2p.ParseRouterInfo(b)
	if err != nil || db.Seed(ri) != nil {
		return 0
	}
	return 1
}
