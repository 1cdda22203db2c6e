//go:build unix

package upprocess

import (
	"os"
	"syscall"
	"testing"

	"github.com/onelease/onelease/test/testkit"
)

func TestSignalAnnouncesRestart(t *testing.T) {
	var p Process
	if p.isRestart() {
		t.Fatal("a stop counts as a restart without the signal")
	}

	testkit.Check(t, syscall.Kill(os.Getpid(), syscall.SIGUSR2))
	testkit.Until(t, "the stop counts as a restart", p.isRestart)
	<-restartSignals
}
