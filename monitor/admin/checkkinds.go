package admin

import (
	"slices"
	"strings"
)

// A checkKind is a row of the table of checks. A check's name is "[SITE/]KIND[ SUBJECT]".
type checkKind struct {
	name string
	// clause says that the check fails, in the Verdict and in the manual.
	clause string
	// subjectClause, if set, replaces clause in the Verdict for a check with a subject. NAME stands for the subject.
	subjectClause string
	// notes are the sentences that follow clause in the manual, in Markdown.
	notes []string
}

// neverFails is the clause of a check that only informs.
const neverFails = ""

func kind(name, clause string, notes ...string) checkKind {
	return checkKind{name: name, clause: clause, notes: notes}
}

func (k checkKind) withSubject(clause string) checkKind {
	k.subjectClause = clause
	return k
}

// A checkGroup holds the kinds that concern one part of a node.
type checkGroup struct {
	title string
	kinds []checkKind
}

// checkGroups is the table of checks, from which the bug report, the Verdict and docs/metrics.md take their
// kinds. A test compares it with the source of all checks. After a change, run "make generate".
var checkGroups = []checkGroup{
	{"Checks of a site", siteKinds},
	{"Checks of services", serviceKinds},
	{"Checks of the process and its cluster", processKinds},
	{"Checks of an Onelease router", routerKinds},
	{"Checks of single roles", roleKinds},
}

// kindOf returns the kind of the named check, or "other" if the table lacks it.
func kindOf(name string) string {
	name, _, _ = strings.Cut(name, " ")
	name = name[strings.LastIndexByte(name, '/')+1:]

	if _, known := lookUpKind(name); !known {
		return "other"
	}
	return name
}

func lookUpKind(name string) (k checkKind, known bool) {
	for _, group := range checkGroups {
		for _, k := range group.kinds {
			if k.name == name {
				return k, true
			}
		}
	}
	return k, false
}

// CheckKinds returns the names of all kinds of checks.
func CheckKinds() (names []string) {
	for _, group := range checkGroups {
		for _, k := range group.kinds {
			names = append(names, k.name)
		}
	}
	return names
}

// IsRouterKind reports whether an Onelease router has checks of the named kind.
func IsRouterKind(name string) bool { return hasKind(routerKinds, name) }

func hasKind(kinds []checkKind, name string) bool {
	return slices.ContainsFunc(kinds, func(k checkKind) bool { return k.name == name })
}
