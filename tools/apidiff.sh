#!/bin/bash
# Compares the Go API with that of each release, and fails on an incompatible change that
# tools/apidiff/COMMIT.txt does not accept. docs/upgrading.md explains the accepted ones.
# The baselines are in the tools module, so that users of the library do not download them.
#
#	tools/apidiff.sh                 compare; needs no git history
#	tools/apidiff.sh record COMMIT   write the baseline of a release; needs zip
set -euo pipefail
cd "$(dirname "$0")/.."
export LC_ALL=C
module=$(go list -m)
baselines=$PWD/tools/apidiff
apidiff=$(go tool -modfile=tools/go.mod -n apidiff)
tmp=$(mktemp -d)
trap 'rm -rf "$tmp"' EXIT

if [ "${1-}" = record ]; then
	git archive "$2" | tar -x -C "$tmp"
	(cd "$tmp" && "$apidiff" -m -w "$baselines/$2.zip" "$module")
	zip -qd "$baselines/$2.zip" '*/internal/*' '*/cmd/*' '*/cmd.x' '*/examples/*' # programs cannot import them
	touch "$baselines/$2.txt"
	exit
fi

"$apidiff" -m -w "$tmp/new" "$module"
status=0
for baseline in "$baselines"/*.zip; do
	accepted=${baseline%.zip}.txt
	"$apidiff" -m -incompatible "$baseline" "$tmp/new" >"$tmp/report" 2>"$tmp/log" || { cat "$tmp/log" >&2 && exit 1; }
	sed -E "s|^- ||; s|$module/||g" "$tmp/report" | sort -u >"$tmp/found"
	if ! sed '/^#/d; /^$/d' "$accepted" | sort | diff -u --label accepted --label found - "$tmp/found"; then
		echo "incompatible changes differ from ${accepted#"$PWD"/}: repair those marked +, and delete those marked -" >&2
		status=1
	fi
done
exit $status
