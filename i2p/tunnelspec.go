package i2p

import (
	"fmt"
	"strconv"
)

// MaxTunnelLength is the maximum number of hops of a tunnel.
const MaxTunnelLength = 7

// A TunnelSpec describes a Destination's tunnels at one router of any kind.
type TunnelSpec struct{ Inbound, Outbound TunnelSide }

// A TunnelSide describes the tunnels of one direction, with the meanings of the I2CP options.
type TunnelSide struct {
	// Length is the number of hops. A length of 0 provides no anonymity.
	Length int
	// Variance adds up to that many hops at random. If negative, it adds or subtracts them.
	Variance int
	// Quantity is the number of tunnels.
	Quantity int
}

// Lengths returns the minimum and maximum number of hops of a tunnel.
func (s TunnelSide) Lengths() (shortest, longest int) {
	return max(s.Length+min(s.Variance, 0), 0), min(s.Length+max(s.Variance, -s.Variance), MaxTunnelLength)
}

// Check returns ErrInvalid if a number is out of range.
func (s TunnelSpec) Check() error {
	for _, side := range []TunnelSide{s.Inbound, s.Outbound} {
		if side.Length < 0 || side.Length > MaxTunnelLength || side.Variance < -MaxTunnelLength || side.Variance > MaxTunnelLength {
			return fmt.Errorf("tunnel length %d with variance %d, want up to %d hops: %w", side.Length, side.Variance, MaxTunnelLength, ErrInvalid)
		}
		if side.Quantity < 1 || side.Quantity > MaxLeases {
			return fmt.Errorf("%d tunnels, want 1 to %d: %w", side.Quantity, MaxLeases, ErrInvalid)
		}
	}
	return nil
}

// With returns s with the values that I2CP options set. It ignores those that are not numbers.
func (s TunnelSpec) With(options Mapping) TunnelSpec {
	for name, field := range s.fields() {
		if n, err := strconv.Atoi(options[name]); err == nil {
			*field = n
		}
	}
	return s
}

// Options returns s as I2CP options. A variance of 0 is left out.
func (s TunnelSpec) Options() Mapping {
	options := Mapping{}
	for name, field := range s.fields() {
		if *field != 0 || (field != &s.Inbound.Variance && field != &s.Outbound.Variance) {
			options[name] = strconv.Itoa(*field)
		}
	}
	return options
}

func (s *TunnelSpec) fields() map[string]*int {
	return map[string]*int{
		"inbound.length":          &s.Inbound.Length,
		"inbound.lengthVariance":  &s.Inbound.Variance,
		"inbound.quantity":        &s.Inbound.Quantity,
		"outbound.length":         &s.Outbound.Length,
		"outbound.lengthVariance": &s.Outbound.Variance,
		"outbound.quantity":       &s.Outbound.Quantity,
	}
}
