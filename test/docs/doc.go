// Package docs runs the commands shown in README.md and docs/, unmodified and in order, with the
// program built from this checkout. Each page runs in its own network, mount and PID namespaces, so
// that the ports and paths it names are free and it leaves nothing behind.
//
//	steps, err := docs.Steps(page)              // commands and their expected output
//	runner := docs.Runner{Dir: dir, Plan: plan}
//	err = runner.Run(ctx, steps)
//
// Each indented block of a page is either run, compared with the output of the preceding command,
// or listed in the page's Plan with the reason for skipping it. A page with any other block fails.
//
// The package checks only exit codes and the output that pages show; other tests cover what the
// commands do. Commands inside sentences are not run; a test in cmd/onelease checks those.
package docs
