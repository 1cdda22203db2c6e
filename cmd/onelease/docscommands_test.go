package main

import (
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/onelease/onelease/test/docs"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

// shellWord matches one token of a shell line: a quoted or bare part of a word, or a separator.
var shellWord = regexp.MustCompile(`'[^']*'|"[^"]*"|\$\([^)]*\)|&&|\d?[<>]|[|;)]|\s+#.*|\s+|[^\s'"|;<>)$]+|\$`)

// docsCommands returns the arguments of each onelease command in a line of documentation.
func docsCommands(line string) (commands [][]string) {
	var words []string
	var word string
	end := func() {
		if word != "" {
			words, word = append(words, word), ""
		}
	}
	finish := func() {
		end()
		if i := slices.IndexFunc(words, func(w string) bool { return filepath.Base(w) == "onelease" }); i >= 0 && isCommandPrefix(words[:i]) {
			commands = append(commands, words[i+1:])
		}
		words = nil
	}
	for _, part := range shellWord.FindAllString(line, -1) {
		switch {
		case strings.TrimLeft(part, " \t") == "":
			end()
		case strings.ContainsAny(part[:1], " \t"): // a comment
			finish()
			return commands
		case part == "&&" || strings.ContainsAny(part[len(part)-1:], "|;<>") || part == ")":
			finish()
		default:
			word += unquote(part)
		}
	}
	finish()
	return commands
}

// unquote removes a surrounding pair of quotes.
func unquote(part string) string {
	if part[0] == '\'' || part[0] == '"' {
		return part[1 : len(part)-1]
	}
	return part
}

// isCommandPrefix reports whether the words before a program's name cause it to be run. They must
// be empty, "go run" or "ssh HOST".
func isCommandPrefix(before []string) bool {
	return len(before) == 0 || slices.Equal(before, []string{"go", "run"}) || (len(before) == 2 && before[0] == "ssh")
}

func docsPages(t *testing.T, read func(root string) ([]docs.Page, error)) []docs.Page {
	t.Helper()
	pages, err := read("../..")
	if err != nil {
		t.Fatal(err)
	}
	return pages
}

// TestDocsCommands checks that the commands in README.md and docs/ exist and have valid flags and
// arguments. Package test/docs runs them, except for those that its plans skip.
func TestDocsCommands(t *testing.T) {
	checked := 0
	for _, page := range docsPages(t, docs.Pages) {
		for _, line := range strings.Split(page.Text, "\n") {
			code, ok := strings.CutPrefix(line, "    ")
			if !ok {
				continue
			}
			for _, words := range docsCommands(code) {
				checked++
				if err := parseCommand(words); err != nil {
					t.Errorf("%s: %s: %v", page.Path, strings.TrimSpace(line), err)
				}
			}
		}
	}
	if checked < 50 {
		t.Errorf("found %d commands, want at least 50; has the format of the docs changed?", checked)
	}
}

// inlineCommand matches a command inside a sentence.
var inlineCommand = regexp.MustCompile("`(onelease [^`]+)`")

// TestDocsSentences checks that the commands named inside sentences exist. They may omit their
// arguments.
func TestDocsSentences(t *testing.T) {
	checked := 0
	for _, page := range docsPages(t, docs.AllPages) {
		for _, code := range inlineCommand.FindAllStringSubmatch(page.Text, -1) {
			for _, words := range docsCommands(strings.ReplaceAll(code[1], "\n", " ")) {
				checked++
				if err := parsePartialCommand(words); err != nil {
					t.Errorf("%s: %s: %v", page.Path, code[1], err)
				}
			}
		}
	}
	if checked < 50 {
		t.Errorf("found %d commands, want at least 50; has the format of the docs changed?", checked)
	}
}

// parsePartialCommand parses a command that may omit its arguments.
func parsePartialCommand(words []string) error {
	cmd, rest, err := root().Find(words)
	if err == nil {
		err = cmd.ParseFlags(rest)
	}
	if err != nil && strings.HasPrefix(err.Error(), "flag needs an argument") {
		return nil
	}
	if args := cmd.Flags().Args(); err == nil && cmd.HasSubCommands() && len(args) > 0 {
		err = fmt.Errorf("unknown command %q", args[0])
	}
	return err
}

// namedCommand matches the program's name in a message, with the words and the flags that follow it. The
// words may go on as a sentence, and a help text may wrap between them.
var namedCommand = regexp.MustCompile(`(?:^|[^\w/.-])onelease((?:[ \n](?:--)?[a-z][a-z0-9-]*)+)`)

// notCommands lists what follows the program's name in sentences and in the headers of files.
var notCommands = []string{
	"there", "has no access to", "client makes later changes", "client with the --dir of a machine", "sam user and",
	"archive", "configuration", "ledger", "netdb", "port",
}

// TestMessagesNameCommands checks that the commands and flags exist which errors, advice, help and alerts name.
func TestMessagesNameCommands(t *testing.T) {
	top := root()
	top.InitDefaultCompletionCmd()

	checked := 0
	for _, file := range docsPages(t, docs.Messages) {
		for _, match := range namedCommand.FindAllStringSubmatch(file.Text, -1) {
			words := strings.Fields(match[1])
			if slices.Contains(notCommands, strings.Join(words, " ")) {
				continue
			}

			checked++
			if err := checkNamedCommand(top, words); err != nil {
				t.Errorf("%s: onelease%s: %v", file.Path, match[1], err)
			}
		}
	}
	if checked < 300 {
		t.Errorf("found %d commands, want at least 300", checked)
	}

	for _, wrong := range []string{"statu", "cluster drain", "backend status", "status --wach"} {
		if checkNamedCommand(top, strings.Fields(wrong)) == nil {
			t.Errorf("onelease %s was accepted, want an error", wrong)
		}
	}
}

// checkNamedCommand checks words that begin with a command, and may end in other text.
func checkNamedCommand(top *cobra.Command, words []string) error {
	cmd := top
	for len(words) > 0 && subcommand(cmd, words[0]) != nil {
		cmd = subcommand(cmd, words[0])
		words = words[1:]
	}

	if len(words) > 0 && !strings.HasPrefix(words[0], "-") {
		isGroup := cmd.HasSubCommands() && !cmd.HasAvailableLocalFlags()
		isMisplaced := subcommand(top, words[0]) != nil && cmd.ValidateArgs(words[:1]) != nil
		if cmd == top || isGroup || isMisplaced {
			return fmt.Errorf("%s has no command %q", cmd.CommandPath(), words[0])
		}
	}

	for _, word := range words {
		name, isFlag := strings.CutPrefix(word, "--")
		if !isFlag {
			break
		}
		if name != "help" && cmd.Flag(name) == nil {
			return fmt.Errorf("%s has no flag %s", cmd.CommandPath(), word)
		}
	}
	return nil
}

// subcommand returns the subcommand of that name, or nil.
func subcommand(cmd *cobra.Command, name string) *cobra.Command {
	for _, sub := range cmd.Commands() {
		if sub.Name() == name {
			return sub
		}
	}
	return nil
}

// tomlBlock matches a TOML block whose first line names its role.
var tomlBlock = regexp.MustCompile("(?s)```toml\n(# onelease (\\w+) --config.*?)```")

// TestDocsFiles checks that the configuration files in the docs are valid.
func TestDocsFiles(t *testing.T) {
	switches.SkipUnlessConfines(t)
	found := 0
	for _, page := range docsPages(t, docs.Pages) {
		for _, block := range tomlBlock.FindAllStringSubmatch(page.Text, -1) {
			found++
			path := filepath.Join(t.TempDir(), block[2]+".toml")
			testkit.WriteFile(t, path, block[1], 0o644)
			do(t, "config", "check", path)
		}
	}
	if found == 0 {
		t.Error("found no configuration file; has the format of the docs changed?")
	}
}

// parseCommand parses a command without running it. With --help, the arguments are not validated.
func parseCommand(words []string) error {
	withoutHelp := slices.DeleteFunc(slices.Clone(words), func(w string) bool { return w == "--help" })
	cmd, rest, err := root().Find(withoutHelp)
	if err == nil {
		err = cmd.ParseFlags(rest)
	}
	args := cmd.Flags().Args()
	switch {
	case err != nil:
		return err
	case cmd.HasSubCommands() && len(args) > 0:
		return fmt.Errorf("unknown command %q", args[0])
	case len(withoutHelp) < len(words):
		return nil
	}
	return cmd.ValidateArgs(args)
}

// TestHelpCommands checks that the examples in the help texts are valid commands.
func TestHelpCommands(t *testing.T) {
	var walk func(cmd *cobra.Command)
	walk = func(cmd *cobra.Command) {
		for _, line := range strings.Split(cmd.Example, "\n") {
			for _, words := range docsCommands(line) {
				if err := parseCommand(words); err != nil {
					t.Errorf("%s --help: %s: %v", cmd.CommandPath(), strings.TrimSpace(line), err)
				}
			}
		}
		for _, sub := range cmd.Commands() {
			walk(sub)
		}
	}
	walk(root())
}

// TestDocsCommandsAreFound checks that docsCommands splits the lines used in the docs as a shell
// does.
func TestDocsCommandsAreFound(t *testing.T) {
	for line, want := range map[string]int{
		`onelease status --watch    # onelease`:                                       1,
		`onelease cluster invite --dir b1 > t; onelease cluster join`:                 2,
		`ssh b1 onelease cluster invite --dir b1 | onelease cluster join --dir r`:     2,
		`go run ./cmd/onelease demo`:                                                  1,
		`onelease: it says so`:                                                        0,
		`the program onelease is there`:                                               0,
		`onelease backend --set 'proxy.target="http://127.0.0.1:8080"' && onelease x`: 2,
	} {
		if got := docsCommands(line); len(got) != want {
			t.Errorf("%q has %d commands, want %d: %q", line, len(got), want, got)
		}
	}
	quoted := docsCommands(`onelease backend --set 'site.root="/srv/www"'`)
	if want := []string{"backend", "--set", `site.root="/srv/www"`}; !slices.Equal(quoted[0], want) {
		t.Errorf("words are %q, want %q", quoted[0], want)
	}
	for _, wrong := range []string{"statu", "status --wach", "drain", "backend --drain-limit 5", "cluster statu"} {
		if parseCommand(strings.Fields(wrong)) == nil {
			t.Errorf("onelease %s was accepted, want an error", wrong)
		}
	}
}
