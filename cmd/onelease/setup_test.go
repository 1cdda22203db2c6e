package main

import (
	"strings"
	"testing"
)

// TestSetupUsage covers only errors that come before setup looks at the machine. packaging/testedge.sh
// runs the command.
func TestSetupUsage(t *testing.T) {
	t.Parallel()
	for args, want := range map[string]string{
		"--join invitation":                       "requires --cluster",
		"--undo --cluster 10.0.0.1:7660":          "give one of them",
		"--undo --invite 2":                       "give one of them",
		"--invite 9":                              "want 1 to 8",
		"--proxy http://127.0.0.1:80 --site www":  "give one of them",
		"--proxy http://127.0.0.1:80 --skip blog": "give one of them",
	} {
		fails(t, exitUsage, []string{want}, "", append([]string{"setup"}, strings.Fields(args)...)...)
	}
}
