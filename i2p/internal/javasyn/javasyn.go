// Package javasyn recognizes the SYN of a stream from Java I2P or I2P+, for the packages streaming and endpoint. The two
// routers cannot be distinguished by it.
package javasyn

// The ResendDelay of their SYNs, in seconds.
const (
	ResendDelay     = 1
	plusResendDelay = 0 // older versions of I2P+, and also emissary
)

// Matches reports whether a SYN with that ResendDelay, with or without the option for the maximum size, is theirs.
func Matches(resendDelay uint8, hasMaxSize bool) bool {
	isOlderPlus := resendDelay == plusResendDelay && hasMaxSize // emissary omits it
	return resendDelay == ResendDelay || isOlderPlus
}
