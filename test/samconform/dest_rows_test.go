package samconform

import (
	"fmt"
	"strings"
)

const generating = "Destination Key Generation"

var destRows = []row{
	destGenerateRow("DSA_SHA1", 0), destGenerateRow("ECDSA_SHA256_P256", 1), destGenerateRow("ECDSA_SHA384_P384", 2), destGenerateRow("ECDSA_SHA512_P521", 3),
	generatedRSA("RSA_SHA256_2048", 4), generatedRSA("RSA_SHA384_3072", 5), generatedRSA("RSA_SHA512_4096", 6),
	destGenerateRow("EdDSA_SHA512_Ed25519", 7), destGenerateRow("EdDSA_SHA512_Ed25519ph", 8), destGenerateRow("RedDSA_SHA512_Ed25519", 11),
	{generating, "3.1", "a name of a SIGNATURE_TYPE in lower case", func(c *check) { c.generate("SIGNATURE_TYPE=eddsa_sha512_ed25519", 7) }, ""},
	{generating, "3.0", "SIGNATURE_TYPE defaults to DSA_SHA1 or Ed25519", func(c *check) {
		r := c.hello("3.0").requestLocal("DEST GENERATE").is("DEST REPLY", "PUB", "PRIV")
		if t := c.typeOf(r.options["PUB"]); t != 0 && t != 7 {
			c.fail("signature type = %d, want 0 or 7", t)
		}
	}, "the default is DSA_SHA1, \"which is NOT what you want\""},
	{generating, "3.1", "an unknown SIGNATURE_TYPE is I2P_ERROR", func(c *check) {
		c.hello("3.1").requestLocal("DEST GENERATE SIGNATURE_TYPE=99").is("DEST REPLY", "RESULT=I2P_ERROR")
	}, java},
	{generating, "3.0", "two generated Destinations differ", func(c *check) {
		d := c.hello("3.1")
		one := d.requestLocal("DEST GENERATE SIGNATURE_TYPE=7").is("DEST REPLY", "PUB").options["PUB"]
		if two := d.requestLocal("DEST GENERATE SIGNATURE_TYPE=7").is("DEST REPLY", "PUB").options["PUB"]; one == two {
			c.fail("DEST GENERATE returned the same Destination twice")
		}
	}, ""},
	{generating, "3.0", "an unknown DEST command is an error, or closes the connection", func(c *check) {
		c.hello("3.1").requestLocal("DEST ROY").errorOrClosed()
	}, java},
}

// destGenerateRow returns a row that generates a key of one type, both by name and by number.
func destGenerateRow(name string, number int) row {
	return row{generating, "3.1", fmt.Sprintf("SIGNATURE_TYPE=%s and =%d", name, number), func(c *check) {
		c.generate("SIGNATURE_TYPE="+name, number)
		c.generate(fmt.Sprintf("SIGNATURE_TYPE=%d", number), number)
	}, ""}
}

// generatedRSA is like generated but uses only the name, because RSA keys take seconds to generate.
func generatedRSA(name string, number int) row {
	return row{generating, "3.1", "SIGNATURE_TYPE=" + name, func(c *check) { c.generate("SIGNATURE_TYPE="+name, number) }, ""}
}

// generate runs DEST GENERATE and checks that PUB has the wanted type, and that PRIV consists of
// PUB, 256 bytes, and a signing key of that type's size.
func (c *check) generate(options string, want int) {
	r := c.hello("3.1").request("DEST GENERATE %s", options).is("DEST REPLY", "PUB", "PRIV")
	if got := c.typeOf(r.options["PUB"]); got != want {
		c.fail("%s: signature type = %d, want %d", options, got, want)
	}
	private, err := base64i2p.DecodeString(r.options["PRIV"])
	public, _ := base64i2p.DecodeString(r.options["PUB"])
	if err != nil || !strings.HasPrefix(string(private), string(public)) {
		c.fail("%s: PRIV does not begin with PUB (%v)", options, err)
	}
	if n := len(private) - len(public); n != 256+privateSizes[want] {
		c.fail("%s: %d bytes of private keys, want 256 and %d", options, n, privateSizes[want])
	}
}
