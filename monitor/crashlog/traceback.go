package crashlog

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// maxFrames bounds Crash.Stack.
const maxFrames = 24

var (
	releaseNumber = regexp.MustCompile(`^\d{1,2}\.\d{1,3}`)
	// signalLine begins the traceback after a signal that no Go code has caused.
	signalLine = regexp.MustCompile(`(?m)^(SIG[A-Z]{3,6}): `)
	// frame matches a function with its arguments, and its position on the next line. The runtime indents the
	// further lines of a panic's message, so a visitor's text cannot pass for a frame.
	frame = regexp.MustCompile(`(?m)^(?:[\w.%/-]+/)?([\w%-]+\.[\w.*()\[\]-]+|panic)\([^()\n]*\)\n\t(?:.*/)?([\w.-]+\.(?:go|s)):(\d+)`)
	// goroutineLine begins the stack of a goroutine.
	goroutineLine = regexp.MustCompile(`(?m)^goroutine [1-9]\d* `)
)

// causes are the messages of panics that have no data of the program.
var causes = []string{
	"index out of range", "slice bounds out of range", "nil pointer dereference", "integer divide by zero", "interface conversion",
	"assignment to entry in nil map", "close of closed channel", "send on closed channel", "negative WaitGroup counter", "makeslice",
}

// summarize returns the kind, the cause and the stack of what the runtime has written. That lacks the
// message of a fatal error, which is printed before the process begins to crash.
func summarize(traceback string) Crash {
	if strings.TrimSpace(traceback) == "" {
		return Crash{Kind: Killed}
	}

	c := Crash{Kind: "fatal error"}
	first, _, _ := strings.Cut(traceback, "\n")
	if signal := signalLine.FindStringSubmatch(first); signal != nil {
		c.Kind = signal[1]
	} else if strings.HasPrefix(first, "panic: ") {
		c.Kind = "panic"
		if i := slices.IndexFunc(causes, func(cause string) bool { return strings.Contains(first, cause) }); i >= 0 {
			c.Cause = causes[i]
		}
	}

	// The stack of the runtime's own thread may precede that of the first goroutine.
	if starts := goroutineLine.FindAllStringIndex(traceback, 2); len(starts) == 2 {
		traceback = traceback[:starts[1][0]]
	}
	for _, m := range frame.FindAllStringSubmatch(traceback, maxFrames) {
		c.Stack = append(c.Stack, fmt.Sprintf("%s (%s line %s)", m[1], m[2], m[3]))
	}
	return c
}
