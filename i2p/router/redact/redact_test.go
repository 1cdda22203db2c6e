package redact

import (
	"cmp"
	"errors"
	"log/slog"
	"net/netip"
	"regexp"
	"strings"
	"testing"
)

var pseudonym = regexp.MustCompile(`public-ip-[\da-f]{4}`)

func TestText(t *testing.T) {
	for text, want := range map[string]string{
		"read tcp 91.1.1.2:40000->91.1.1.2:12345: reset": "read tcp X->X: reset",
		"read tcp 22.3.4.5:40000->127.0.0.1:9":           "read tcp X->127.0.0.1:9", // from a link address
		"from 91.1.1.2.":                                 "from X.",
		"[::ffff:91.1.1.2]":                              "[::ffff:X]",
		"dial [2a01:4f8::1]:12345: no":                   "dial X: no",
		"ip:2A01:4f8:1:2:3:4:5:6: no":                    "ip:X: no",
		"2a01:4f8::/64 2002:5b01:102::1":                 "X/64 X",

		"10.0.0.1:7660 127.0.0.1 [::1]:80 fd00::1 192.175.48.201:12345": "",
		"2026-12-28T07:44:18.123Z i2pd 2.59.0 file.go:2000:12":          "",
	} {
		if got := pseudonym.ReplaceAllString(Text(text), "X"); got != cmp.Or(want, text) {
			t.Errorf("Text(%q) = %q, want %q", text, got, cmp.Or(want, text))
		}
	}
	if a, b := Text("91.1.1.2"), Text("91.1.1.2:80"); a != b {
		t.Errorf("one address has the pseudonyms %s and %s, want one", a, b)
	}
}

func TestLogger(t *testing.T) {
	const ip = "91.1.1.2"
	var out strings.Builder
	log := Logger(slog.New(slog.NewJSONHandler(&out, nil))).With("with", ip).WithGroup("g")
	log.Info("at "+ip, "err", errors.New(ip), "addr", netip.MustParseAddr(ip), slog.Group("inner", "all", []string{ip}))
	if n := len(pseudonym.FindAllString(out.String(), -1)); n != 5 || strings.Contains(out.String(), ip) {
		t.Errorf("log = %s, want 5 pseudonyms and no address", &out)
	}
}

func FuzzText(f *testing.F) {
	f.Add("dial tcp", []byte{91, 1, 1, 2}, uint16(80))
	f.Add("[2a01:", netip.MustParseAddr("2a01:4f8::1").AsSlice(), uint16(12345))
	f.Fuzz(func(t *testing.T, before string, ip []byte, port uint16) {
		addr, _ := netip.AddrFromSlice(ip)
		isGlobal := addr.Is4() || netip.MustParsePrefix("2000::/3").Contains(addr)
		for _, form := range []string{addr.String(), netip.AddrPortFrom(addr, port).String()} {
			got := Text(before + " " + form)
			if isGlobal && identifies(addr) && !strings.HasSuffix(pseudonym.ReplaceAllString(got, "X"), " X") {
				t.Errorf("Text(%q) = %q, want it to end in a pseudonym", before+" "+form, got)
			}
		}
	})
}
