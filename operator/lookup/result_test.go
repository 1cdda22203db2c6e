package lookup

import (
	"strings"
	"testing"

	"github.com/onelease/onelease/i2p/blind"
)

func TestRefusedKeyIsNotAMissingKey(t *testing.T) {
	for want, keys := range map[string][]blind.Key{"needs --client-key": nil, "does not admit the key": {blind.NewKey()}} {
		v := Result{ClientKeys: keys, Routers: []RouterResult{{Result: Failed, Error: blind.ErrNotAuthorized.Error()}}}
		if err := v.Err(t.Context()); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("Err with %d keys = %v, want %q", len(keys), err, want)
		}
	}
}
