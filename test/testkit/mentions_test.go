package testkit

import "testing"

func TestMentions(t *testing.T) {
	for _, test := range []struct {
		text, word string
		want       bool
	}{
		{"bob", "bob", true},
		{"user=bob\n", "bob", true},
		{"q7bobx.b32.i2p", "bob", false},
		{"127.0.0.1:34041", "404", false},
		{"xabcdef abcdefx abcdef-", "abcdef", false},
		{"xabcdef (abcdef)", "abcdef", true},
		{"xabcdefgx", "abcdefg", true},
	} {
		if got := Mentions(test.text, test.word); got != test.want {
			t.Errorf("Mentions(%q, %q) = %v, want %v", test.text, test.word, got, test.want)
		}
	}
}
