#!/bin/sh
# Runs every fuzz target of the repository, one after the other, for a while each, and then the
# property tests with seeds of their own.
# usage: tools/fuzz.sh [TIME]     (default 20s)
set -eu
cd "$(dirname "$0")/.."
export ONELEASE_TEST=long
grep -rl --include='*_test.go' '^func Fuzz' . | xargs -n1 dirname | sort -u | while read -r package; do
	grep -ho '^func Fuzz[A-Za-z0-9_]*' "$package"/*_test.go | sed 's/^func //' | while read -r target; do
		echo "$package $target"
		# Minimising an input is cut short: it would use up the time.
		go test "$package" -run '^$' -fuzz "^$target\$" -fuzztime "${1:-20s}" -fuzzminimizetime 10x
	done
done
grep -rl --include='*_test.go' 'test/testkit/seeded"' . | xargs -n1 dirname | sort -u | while read -r package; do
	go test "$package" -count=1 -timeout 30m -rapid.seed=0 -rapid.checks=2000
done
