package serviceset

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/onelease/onelease/internal/tomlkeys"
	"github.com/onelease/onelease/plugins/proxy"
)

func commentOf(config any, name string) string {
	keys := tomlkeys.Keys(config)
	return keys[slices.IndexFunc(keys, func(key tomlkeys.Key) bool { return key.Name == name })].Comment
}

func TestHelpNamesEveryBuiltin(t *testing.T) {
	comment := commentOf(&Service{}, "builtin")
	_, list, _ := strings.Cut(strings.Replace(comment, " or ", ", ", 1), ": ")
	if want := strings.Join(Builtins(), ", "); list != want {
		t.Errorf("comment of the key builtin = %q, want the names %s", comment, want)
	}
}

// TestForwardsRawAgreesWithTheProxy tries each kind of target that the proxy documents.
func TestForwardsRawAgreesWithTheProxy(t *testing.T) {
	prefixes := regexp.MustCompile(`[a-z-]+:/+`).FindAllString(commentOf(&proxy.Service{}, "target"), -1)
	if len(prefixes) < 7 {
		t.Fatalf("kinds of target = %q, want at least 7", prefixes)
	}

	for _, prefix := range prefixes {
		service := proxy.Service{Target: prefix + "127.0.0.1:8080", NoGzip: true} // that is only for HTTP
		err := service.Check()
		if got, want := ForwardsRaw(service.Target), err != nil; got != want {
			t.Errorf("ForwardsRaw(%q) = %v, want %v, since the proxy's check returns %v", service.Target, got, want, err)
		}
	}
}
