package main

import (
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"github.com/onelease/onelease/internal/plaintext"
)

// escapeOutput keeps all that a command prints from controlling a terminal, since it may quote a plugin or a visitor.
func escapeOutput(cmd *cobra.Command) {
	cmd.SetOut(plaintext.Writer{Out: unescaped(cmd.OutOrStdout())})
	cmd.SetErr(plaintext.Writer{Out: unescaped(cmd.ErrOrStderr())})
}

// unescaped returns a command's output without escapeOutput. It is for JSON, files, logs and lines of progress.
func unescaped(w io.Writer) io.Writer {
	if escaping, ok := w.(plaintext.Writer); ok {
		return escaping.Out
	}
	return w
}

// withoutEscapes exempts a command that writes an archive and a line of progress. Its messages must quote what they name.
func withoutEscapes(cmd *cobra.Command) *cobra.Command {
	cmd.PreRun = func(cmd *cobra.Command, _ []string) {
		cmd.SetOut(unescaped(cmd.OutOrStdout()))
		cmd.SetErr(unescaped(cmd.ErrOrStderr()))
	}
	return cmd
}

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
	encoder := json.NewEncoder(unescaped(out))
	encoder.SetIndent("", "  ")
	return encoder.Encode(v)
}

// table writes rows in aligned columns. The first row holds the headings.
func table(w io.Writer, rows [][]string) {
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	for _, row := range rows {
		cells := make([]string, len(row))
		for i, cell := range row {
			cells[i] = plaintext.Line(cell)
		}
		fmt.Fprintln(t, strings.Join(cells, "\t"))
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
