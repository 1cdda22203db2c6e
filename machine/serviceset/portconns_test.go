package serviceset

import (
	"net"
	"slices"
	"testing"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/internal/memconn"
	"github.com/onelease/onelease/test/testkit"
)

// A portNode records which of its ports are open when one is handed over.
type portNode struct {
	backend.Node
	open, openAtHandover []uint16
}

func (n *portNode) Listen(port uint16) (net.Listener, error) {
	n.open = append(n.open, port)
	return nodePort{memconn.Listen("port"), n, port}, nil
}

type nodePort struct {
	net.Listener
	node *portNode
	port uint16
}

func (p nodePort) HandOver() error {
	p.node.open = slices.DeleteFunc(p.node.open, func(port uint16) bool { return port == p.port })
	p.node.openAtHandover = slices.Clone(p.node.open)
	return p.Close()
}

// TestReplacedPortHandsOver checks that a port's waiting streams have a port to go to when it closes.
func TestReplacedPortHandsOver(t *testing.T) {
	for from, to := range map[uint16]uint16{80: 0, 0: 80} {
		var table portTable
		node, old, next := new(portNode), new(unit), new(unit)
		table.init(node)
		testkit.Check(t, table.add(&hold{portClaim: portClaim{from, streams}, unit: old}))
		table.begin([]*unit{next}, []*unit{old})
		replacement := &hold{portClaim: portClaim{to, streams}, unit: next}
		testkit.Check(t, table.add(replacement))
		testkit.Check(t, table.promote())
		if want := []uint16{to}; !slices.Equal(node.openAtHandover, want) {
			t.Errorf("ports open when port %d was handed over = %v, want %v", from, node.openAtHandover, want)
		}
		table.remove(replacement)
	}
}
