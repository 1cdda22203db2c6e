package main

import (
	"fmt"
	"io"
	"regexp"
	"strings"
)

// testLine matches the first line of a message from a test file. It omits what the tested programs
// log, and the routers' logs.
var testLine = regexp.MustCompile(`^ +\S+_test\.go:\d+: `)

const (
	// maxMessages is the number of messages that printFailures prints for each test.
	maxMessages = 30
	// maxMessageLength is in characters.
	maxMessageLength = 300
)

// printFailures prints the last messages of each failed test. In the whole output, hundreds of
// lines from routers and other tests separate a failure from its reason.
func printFailures(r io.Reader, w io.Writer) error {
	return eachPackage(r, func(pkg, output, _ string) {
		run := parseRun(output)
		for _, test := range run.failures() {
			fmt.Fprintf(w, "last messages of %s %s:\n", pkg, test)
			messages := run.messages[test]
			for _, message := range messages[max(0, len(messages)-maxMessages):] {
				fmt.Fprintf(w, "\t%.*s\n", maxMessageLength, strings.TrimSpace(message))
			}
		}
	})
}
