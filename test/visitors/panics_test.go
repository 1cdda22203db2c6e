package visitors

import (
	"os"
	"testing"

	"github.com/onelease/onelease/test/testkit/panictest"
)

func TestMain(m *testing.M) { os.Exit(panictest.Run(m)) }
