package edgedir

import (
	"os"
	"path/filepath"
	"time"
)

// MaxClockOffset is the difference between two clocks from which i2pd refuses a connection.
const MaxClockOffset = time.Minute

// ClockAhead returns how far i2pd's time was ahead of this machine's when i2pd last wrote its
// RouterInfo. They can differ, because i2pd corrects its time from its peers. The result is only
// meaningful while i2pd runs: the file may have been copied since.
func (e *Edge) ClockAhead() (time.Duration, error) {
	file, err := os.Stat(filepath.Join(e.Dir, infoFile))
	if err != nil {
		return 0, err
	}
	return e.Info.Published.Sub(file.ModTime()), nil
}
