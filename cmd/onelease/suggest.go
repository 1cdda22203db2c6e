package main

import (
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"
)

// longWord is the length from which two edits still leave a word recognizable. "stop" is two edits from "setup".
const longWord = 7

// suggestCommands returns the subcommands of which typed may be a misspelling, or the beginning.
func suggestCommands(cmd *cobra.Command, typed string) []string {
	within := func(edits int) []string {
		cmd.SuggestionsMinimumDistance = edits
		return cmd.SuggestionsFor(typed)
	}
	if len(typed) >= longWord {
		return within(2)
	}
	closest := within(1)
	return slices.DeleteFunc(within(2), func(name string) bool {
		return !slices.Contains(closest, name) && !hasSameLetters(name, typed) // a swap counts as two edits
	})
}

func hasSameLetters(a, b string) bool {
	sorted := func(word string) []rune { return slices.Sorted(slices.Values([]rune(strings.ToLower(word)))) }
	return slices.Equal(sorted(a), sorted(b))
}

// suggestFlag returns the flag of cmd that would take the file or directory at path, or "".
func suggestFlag(cmd *cobra.Command, path string) string {
	var name string
	switch info, err := os.Stat(path); {
	case err != nil:
	case info.IsDir():
		name = "dir"
	case filepath.Ext(path) == ".toml":
		name = "config"
	case info.Mode()&0o111 != 0:
		name = "plugin"
	}
	if flag := cmd.Flags().Lookup(name); flag == nil || flag.Changed {
		return ""
	}
	return name
}
