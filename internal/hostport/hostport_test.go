package hostport

import "testing"

func TestCheck(t *testing.T) {
	for addr, valid := range map[string]bool{
		"127.0.0.1:7654": true, "[::1]:7654": true, "router.example:7654": true, ":7654": true, "127.0.0.1:0": true, "127.0.0.1:http": true,
		"127.0.0.1:7654 ": false, " 127.0.0.1:7654": false, "127.0.0.1: 7654": false, "127.0.0.1:7654\ufeff": false, "127.0.0.1:\u200b7654": false,
		"127.0.0.1:port": false, "127.0.0.1:76540": false, "127.0.0.1:-1": false, "127.0.0.1:": false, "127.0.0.1": false, "::1:7654": false, "": false,
		"127.0.0.256:7654": false, "1.2.3.4.5:80": false, "1.2.3.4.example:80": true,
	} {
		if err := Check(addr); (err == nil) != valid {
			t.Errorf("Check(%q) = %v, want valid = %v", addr, err, valid)
		}
	}
}
