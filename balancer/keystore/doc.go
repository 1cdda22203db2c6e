// Package keystore keeps the Destination's signing key on a balancer: in a file that is encrypted
// with a passphrase or to an age identity, or only in memory. The balancer signs with the keys
// that Open or Memory.Keys returns.
//
//	secret, err := keystore.PassphraseFile("/etc/onelease/passphrase")
//	err = keystore.Create("destination.age", keys, secret) // at cluster init
//	keys, err := keystore.Open("destination.age", secret)  // at each start
//
// This package is unsupported: any release may change, move or delete it.
//
// # The file
//
// destination.age is an age file (age-encryption.org/v1) of i2p.Keys.Bytes, so that `age --decrypt`
// opens it without this program. It is binary, so that every byte is authenticated; the white space
// of ASCII armor is not. ReadSealed and WriteSealed copy it to another balancer.
//
// With a passphrase, scrypt at 2^18 takes about a second and 256 MiB of memory, for each guess of
// an attacker and for each Open.
//
// # The passphrase
//
// The passphrase comes from a file, a descriptor, or a prompt. It does not come from the command
// line, which every user of the machine can read and shells store in their histories, nor from
// the environment, which plugins and other child processes inherit and which crash reports and
// container inspections show.
package keystore
