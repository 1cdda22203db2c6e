package main

import (
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"
)

// A view is the output of a command, either its fields as JSON or human-readable text.
type view interface{ text(w io.Writer) }

// A jsonFlag selects JSON output instead of text.
type jsonFlag struct{ on bool }

func (j *jsonFlag) add(cmd *cobra.Command) {
	cmd.Flags().BoolVar(&j.on, "json", false, "print JSON, for scripts")
}

func (j *jsonFlag) show(cmd *cobra.Command, v view) error {
	out := cmd.OutOrStdout()
	if !j.on {
		v.text(out)
		return nil
	}
	encoder := json.NewEncoder(out)
	encoder.SetIndent("", "  ")
	return encoder.Encode(v)
}

// table writes rows in aligned columns. The first row holds the headings.
func table(w io.Writer, rows [][]string) {
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	for _, row := range rows {
		fmt.Fprintln(t, strings.Join(row, "\t"))
	}
	t.Flush()
}

// span formats a duration, in seconds if it is under two minutes.
func span(d time.Duration) string {
	if d < 2*time.Minute {
		return fmt.Sprintf("%.0f s", d.Round(time.Second).Seconds())
	}
	return d.Round(time.Second).String()
}

// either returns yes if cond is true, and no otherwise.
func either(cond bool, yes, no string) string {
	if cond {
		return yes
	}
	return no
}
