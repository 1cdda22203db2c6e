package samconform

import "slices"

// A row tests one statement of the specification.
type row struct {
	section     string // section of the specification
	since       string // first SAM version that has it
	description string // the required behaviour
	run         func(c *check)
	// note records that the behaviour comes from Java I2P, or how i2pd differs.
	note string
}

// java is the note for behaviour of Java I2P on which the specification is silent.
const java = "as Java I2P does"

// rows returns all rows in the order of the specification.
func rows() []row {
	return slices.Concat(helloRows, lineRows, authRows, createRows, keyRows, lifetimeRows, connectRows, acceptRows, forwardRows,
		streamEndRows, datagramRows, datagramUDPRows, datagram23Rows, rawRows, primaryRows, routingRows, namingRows,
		destRows, utilityRows)
}
