package main

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// A flagGroup is a section of a command's help. Its flags are separated by spaces. The group without any
// has all flags that no other group names.
type flagGroup struct{ title, flags string }

// groupFlags makes the help of cmd list its flags in groups.
func groupFlags(cmd *cobra.Command, groups []flagGroup) {
	cmd.SetUsageFunc(func(cmd *cobra.Command) error {
		var b strings.Builder
		fmt.Fprintf(&b, "Usage:\n  %s\n\nExamples:\n%s\n", cmd.UseLine(), cmd.Example)
		for _, g := range groups {
			set := pflag.NewFlagSet(g.title, pflag.ContinueOnError)
			set.SortFlags = false
			for _, name := range g.names(cmd, groups) {
				set.AddFlag(cmd.Flags().Lookup(name))
			}
			fmt.Fprintf(&b, "\n%s:\n%s", g.title, set.FlagUsages())
		}
		_, err := fmt.Fprint(cmd.OutOrStderr(), b.String())
		return err
	})
}

// names returns the names of the group's flags.
func (g flagGroup) names(cmd *cobra.Command, all []flagGroup) (names []string) {
	if g.flags != "" {
		return strings.Fields(g.flags)
	}
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		hasFlag := func(other flagGroup) bool { return slices.Contains(strings.Fields(other.flags), f.Name) }
		if !slices.ContainsFunc(all, hasFlag) {
			names = append(names, f.Name)
		}
	})
	return names
}
