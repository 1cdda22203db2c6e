package confine

import "slices"

// x32IOSetup is the number of io_setup in amd64's ABI x32, which no other call has.
const x32IOSetup = x32Bit + 543

// asyncFilter returns the filter of DenyAsyncIO.
func asyncFilter() filter {
	program := load(archOffset)
	for _, a := range abis {
		calls := load(numberOffset)
		for _, number := range []uint32{a.ioSetup, x32IOSetup, ioUringSetup, x32Bit + ioUringSetup} {
			calls = append(calls, ifEqual(number, decide(unknownCall))...)
		}
		program = append(program, ifEqual(a.arch, calls, decide(allowCall))...)
	}
	return slices.Concat(program, decide(unknownCall))
}
