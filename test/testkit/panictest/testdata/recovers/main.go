// Command recovers recovers from a panic, and logs nothing.
package main

import (
	"log/slog"

	"github.com/onelease/onelease/internal/fault"
)

func main() {
	defer func() { new(fault.Log).Note(slog.New(slog.DiscardHandler), recover(), "none") }()
	panic("an accident")
}
