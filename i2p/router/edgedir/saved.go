package edgedir

import (
	"bytes"
	"io/fs"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/userfile"
)

// HiddenCaps are the capabilities of a router behind an edge. They keep the edge from using it as a
// hop: it is slow (L), hidden (H), unreachable (U), and refuses all tunnels (G).
const HiddenCaps = "LHUG"

// IsFloodfill reports whether the edge is a floodfill, or becomes one at its next start. A floodfill
// hands its saved RouterInfos to any router that explores.
func (e *Edge) IsFloodfill() bool {
	return strings.Contains(e.Info.Options["caps"], "f") || e.config.isOn("floodfill")
}

// SavedInfos returns the files in which the edge has saved the RouterInfos of Onelease routers.
func (e *Edge) SavedInfos() (files []string) {
	// The trailing separator follows a symbolic link. Errors are ignored, because i2pd deletes files
	// at any time.
	_ = filepath.WalkDir(filepath.Join(e.Dir, NetDB)+string(filepath.Separator), func(path string, entry fs.DirEntry, err error) error {
		if err != nil || !entry.Type().IsRegular() {
			return nil
		}
		content, _ := userfile.Read(path, i2p.MaxRouterInfo, "RouterInfo")
		if !bytes.Contains(content, []byte(HiddenCaps)) {
			return nil
		}
		if info, err := i2p.ParseRouterInfo(content); err == nil && info.Options["caps"] == HiddenCaps {
			files = append(files, path)
		}
		return nil
	})
	return files
}

// defaultReseedThreshold is the default of i2pd's option reseed.threshold.
const defaultReseedThreshold = 25

// reseedThreshold returns how many RouterInfos i2pd must have at its start, or else it reseeds (libi2pd/NetDb.cpp, NetDb::Start).
func (s settings) reseedThreshold() int {
	threshold, err := strconv.ParseUint(s["reseed.threshold"], 10, 16)
	if err != nil {
		return defaultReseedThreshold
	}
	return int(threshold)
}

// ReseedHint explains a closed port if MayBeReseeding is true.
const ReseedHint = "i2pd knows few routers, so it may be reseeding, which can keep its port closed for three minutes: read its log"

// MayBeReseeding reports whether a starting edge would reseed. Versions after 2.60 open no port until that has
// succeeded, or has failed for three minutes. A restart begins that wait again.
func (e *Edge) MayBeReseeding() bool {
	threshold := e.config.reseedThreshold()
	known := 0
	_ = filepath.WalkDir(filepath.Join(e.Dir, NetDB)+string(filepath.Separator), func(_ string, entry fs.DirEntry, err error) error {
		if err == nil && entry.Type().IsRegular() {
			known++
		}
		if known >= threshold {
			return fs.SkipAll
		}
		return nil
	})
	return known < threshold
}
