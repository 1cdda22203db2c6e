package rollout

import (
	"slices"
	"testing"
)

func TestDifferencesOfSharedEntries(t *testing.T) {
	own := Settings{InLowerCase("blog"): {"port": "1"}}
	for name, test := range map[string]struct {
		other Settings
		want  []string
	}{
		"other spelling": {Settings{"blog": {"port": "1"}, InLowerCase("blog"): {"port": "1"}}, nil},
		"other value":    {Settings{"blog": {"Port": "2"}, InLowerCase("blog"): {"port": "2"}}, []string{"site blog: port"}},
	} {
		for _, got := range [][]string{own.differences(test.other), test.other.differences(own)} {
			if !slices.Equal(got, test.want) {
				t.Errorf("%s: differences = %q, want %q", name, got, test.want)
			}
		}
	}
}
