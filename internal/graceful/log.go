package graceful

import "log/slog"

// A QuietHandler lowers the level of warnings during a stop, in which Onelease's parts lose their connections to
// each other.
type QuietHandler interface {
	slog.Handler
	// KeepLevels returns a handler that lowers none.
	KeepLevels() slog.Handler
}

// ServiceLog returns log as a service gets it. Its warnings matter most while it stops.
func ServiceLog(log *slog.Logger) *slog.Logger {
	if h, ok := log.Handler().(QuietHandler); ok {
		return slog.New(h.KeepLevels())
	}
	return log
}
