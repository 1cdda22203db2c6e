package i2pd

import (
	"context"
	"fmt"
	"os/exec"
	"strings"
)

// lossRules drops incoming packets for the routers' own addresses. The bridges use other addresses,
// and are not affected. Dropping outgoing packets instead would return an error to the sender.
const lossRules = `table ip onelease_loss
delete table ip onelease_loss
table ip onelease_loss {
	chain input {
		type filter hook input priority 0
		ip daddr 30.0.0.0/8 numgen random mod 100 < %d drop
	}
}
`

// Lose starts dropping the given percentage of all packets between routers in this test process's
// namespace. It needs nft, from Debian's nftables package. (Netem could also delay packets, but not
// every kernel has it.)
func (n *Network) Lose(ctx context.Context, percent int) error {
	cmd := exec.CommandContext(ctx, "nft", "-f", "-")
	cmd.Stdin = strings.NewReader(fmt.Sprintf(lossRules, percent))
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("set packet loss between routers: nft: %w: %s", err, strings.TrimSpace(string(out)))
	}
	return nil
}
