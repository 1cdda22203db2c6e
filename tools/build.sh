#!/bin/sh
# Builds bin/onelease. If much is to be compiled it says so first, and then how far it is.
#
# The caller's environment has the compiler's flags.
set -eu
cd "$(dirname "$0")/.."
export GOFLAGS="$(go env GOFLAGS) -ldflags=-w"

all=$(go list -deps -f '{{if .Stale}}{{.ImportPath}}{{end}}' ./cmd/onelease | wc -l)
if [ "$all" -lt 50 ]; then
	exec go build -o bin/onelease ./cmd/onelease
fi
echo "Compiling $all packages: this once it takes minutes on a small machine."
{ go build -v -o bin/onelease ./cmd/onelease 2>&1 || echo failed; } | {
	compiled=0
	while IFS= read -r line; do
		case $line in
		failed) exit 1 ;;
		*[\ :]*) echo "$line" ;; # no package, but what is wrong with one
		*)
			compiled=$((compiled + 1))
			[ $((compiled % 50)) -ne 0 ] || echo "  $compiled of $all"
			;;
		esac
	done
}
