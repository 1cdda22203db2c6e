package docs

import (
	"fmt"
	"strings"
)

// A Plan describes the setup that a page leaves to its reader and the steps that are skipped. The
// zero Plan runs every step.
type Plan struct {
	// Given lists commands to run before the page's own, to set up things that the reader already
	// has, such as routers.
	Given []string
	// Web is the address of the reader's web server, or empty for none.
	Web string
	// Notes adjust individual steps. A Note that matches no step is an error.
	Notes []Note
}

// A Note applies to the first step that begins with Of and has no Note yet. If Each is set, it
// applies to all such steps.
type Note struct {
	Of   string
	Each bool
	// Not is the reason why the command is not run or the shown output is not compared.
	Not string
	// Slow is the reason why the step runs only if Runner.Long is set.
	Slow string
	// Stop lists prefixes of long-running commands to stop before the step.
	Stop []string
	// Kill is the prefix of a long-running command that gets SIGKILL before the step.
	Kill string
	// Before lists commands that the text before the step asks the reader to run.
	Before []string
	// Except is the prefix of shown lines that vary over time and are not compared.
	Except string
	// Again repeats the command until its output matches, as is always done for status commands.
	Again bool
	// Typed lists the lines to enter at the command's terminal prompts.
	Typed []string
	// Prints is text that the command's output must contain.
	Prints string
	// Code is the expected exit code.
	Code int
}

// notes returns the plan's notes, keyed by step index.
func (p Plan) notes(steps []Step) (map[int]Note, error) {
	found := map[int]Note{}
	for _, note := range p.Notes {
		used := false
		for i, step := range steps {
			if _, has := found[i]; has || (used && !note.Each) || !strings.HasPrefix(strings.TrimSpace(step.Start()), note.Of) {
				continue
			}
			found[i], used = note, true
		}
		if !used {
			return nil, fmt.Errorf("note of %q matches no remaining step; remove it from the plan", note.Of)
		}
	}
	return found, nil
}

// skipReason returns why the step is skipped, or "" if it is not.
func (n Note) skipReason(long bool) string {
	if n.Slow != "" && !long {
		return "only in a long run: " + n.Slow
	}
	return n.Not
}
