package setup

import (
	"crypto/rand"
	"fmt"
	"io"
	"strings"

	"github.com/onelease/onelease/internal/userfile"
)

// The status page names the sites and all machines. It needs a token even on the loopback, where an
// application could be tricked into fetching it for a visitor.
const (
	pageTokenFile = etcDir + "/admin.token"
	firstPagePort = 7680
	lastPagePort  = 7699
)

// addPage returns a new configuration with the status page on a free port.
func (p *Plan) addPage(text string) string {
	for port := firstPagePort; port <= lastPagePort; port++ {
		address := fmt.Sprint("127.0.0.1:", port)
		if p.host.listen(address) != nil {
			continue
		}
		path := p.host.path(pageTokenFile)
		if !userfile.Exists(path) {
			p.add(&creation{
				path:    path,
				content: rand.Text() + rand.Text() + "\n",
				mode:    0o600,
				owner:   p.host.service,
				secret:  "the token of the status page",
			})
		}
		return setKey(setKey(text, "admin-token-file", path), "admin", address)
	}
	return text
}

// showPage explains how to open the status page.
func (p *Plan) showPage(w io.Writer) {
	port, onLoopback := strings.CutPrefix(p.config.Admin, "127.0.0.1:")
	if !onLoopback {
		return
	}
	fmt.Fprintf(w, "Status page: run ssh -L %s:%s THIS-MACHINE, and open http://%[2]s/\n", port, p.config.Admin)
	if p.config.AdminTokenFile != "" {
		fmt.Fprintf(w, "Its token is in %s\n", p.config.AdminTokenFile)
	}
}
