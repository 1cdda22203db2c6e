package main

import (
	"encoding/json"
	"fmt"
	"io"
	"os"

	"golang.org/x/term"

	"github.com/onelease/onelease/machine/upprocess"
)

// briefLines is the height of a healthy machine's status on a terminal.
const briefLines = 20

func isTerminal(w io.Writer) bool {
	f, ok := unescaped(w).(*os.File)
	return ok && term.IsTerminal(int(f.Fd()))
}

// A briefView is the status of onelease up for a terminal: its problems, machines and sites.
type briefView nodeView

func (v briefView) text(w io.Writer) {
	var s upprocess.Status
	if raw, _ := v.Status.(json.RawMessage); json.Unmarshal(raw, &s) != nil {
		nodeView(v).text(w)
		return
	}

	nodeView(v).writeState(w)
	room := briefLines - 7 // the state, the verdict, the tolerance, the sites' heading, the last line, and two blank ones
	room -= len(dataLines(v.Data, v.At))
	for _, c := range v.Checks {
		if !c.OK {
			fmt.Fprintln(w, c.Line(v.At))
		}
	}
	if tolerance := s.Overview.Tolerance(); tolerance != "" {
		fmt.Fprintf(w, "Tolerates    %s\n", tolerance)
	}
	if v.Page != nil {
		nodeView(v).writePage(w)
		room--
	}
	if s.Overview != nil {
		machinesText(s.Overview, w)
		room -= len(s.Overview.Machines) + 2
	}

	if len(s.Sites) == 0 {
		s.Sites = []upprocess.SiteStatus{{Name: upprocess.MainSite, Ready: v.Ready, Parts: s.Parts}}
	}
	shown := min(len(s.Sites), max(room, 1))
	fmt.Fprintln(w)
	nodeView(v).sitesText(s.Sites[:shown], w)
	rest := either(shown < len(s.Sites), fmt.Sprintf("all %d sites", len(s.Sites)), "the details")
	fmt.Fprintf(w, "\nAdd --all for %s, or --site NAME for those of one site.\n", rest)
}

var _ view = briefView{}
