package main

import (
	"flag"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/onelease/onelease/test/testkit"
)

var updateCommandDocs = flag.Bool("update-commands", false, "write docs/commands.md")

const commandDocs = "../../docs/commands.md"

const commandDocsIntroduction = `# Commands

<!-- generated: the commands' help; see make generate -->
This page lists all commands, with their flags and examples. A command's ` + "`--help`" + ` and its man page explain each flag.

A command exits with 0 on success, 1 on failure, and 2 after invalid usage, unless its help says otherwise.
After [setup](setup.md), run the commands with ` + "`sudo`, and omit `--dir` except for `restore`" + `.
`

// TestCommandDocs compares the page of commands with their help; -update-commands rewrites it.
func TestCommandDocs(t *testing.T) {
	var page strings.Builder
	page.WriteString(commandDocsIntroduction)
	for _, cmd := range root().Commands() {
		writeCommandDocs(&page, cmd, "##")
	}
	page.WriteString("<!-- end -->\n")

	if *updateCommandDocs {
		testkit.Check(t, os.WriteFile(commandDocs, []byte(page.String()), 0o644))
	}
	if string(testkit.Must(os.ReadFile(commandDocs))) != page.String() {
		t.Error("docs/commands.md is out of date: run make generate")
	}
}

// writeCommandDocs writes the section of a command, and those of its subcommands.
func writeCommandDocs(page *strings.Builder, cmd *cobra.Command, heading string) {
	if !cmd.IsAvailableCommand() {
		return
	}

	fmt.Fprintf(page, "\n%s %s\n\n%s.\n", heading, cmd.CommandPath(), cmd.Short)
	flags := describeFlags(cmd)
	isGroup := cmd.HasAvailableSubCommands() && flags == ""
	if !isGroup {
		fmt.Fprintf(page, "\n```text\nUsage:\n  %s\n", strings.TrimSuffix(cmd.UseLine(), " [flags]"))
		if cmd.Example != "" {
			fmt.Fprintf(page, "Examples:\n%s\n", strings.TrimRight(cmd.Example, "\n"))
		}
		page.WriteString("```\n" + flags)
	}

	for _, sub := range cmd.Commands() {
		writeCommandDocs(page, sub, heading+"#")
	}
}

// describeFlags returns a paragraph on a command's flags, or "" if it has none.
func describeFlags(cmd *cobra.Command) string {
	isRole := cmd.Parent() == cmd.Root() && slices.Contains(roleNames(), cmd.Name())
	if isRole {
		return fmt.Sprintf("\nIts flags are in [the table of its keys](configuration.md#%s).\n", cmd.Name())
	}

	var names []string
	cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
		if !f.Hidden {
			names = append(names, "`--"+f.Name+"`")
		}
	})
	if len(names) == 0 {
		return ""
	}
	return "\nFlags: " + strings.Join(names, ", ") + "\n"
}
