#!/bin/bash
# Compares the Go API with that of the last release, and fails on an incompatible change that
# tools/apidiff/RELEASE.txt does not accept. CHANGELOG.md explains the accepted ones.
# With ONELEASE_FULL=1 it compares with each release.
# The releases are read from the git history. test/released/releases/releases.txt lists them.
set -euo pipefail
cd "$(dirname "$0")/.."
export LC_ALL=C
# Without -trimpath, the build cache would not recognise a release in a new temporary directory.
export GOFLAGS="${GOFLAGS:-} -trimpath"
module=$(go list -m)
apidiff=$(go tool -modfile=tools/go.mod -n apidiff)
tmp=$(mktemp -d)
trap 'rm -rf "$tmp"' EXIT

# export_release RELEASE writes the API of a release to $tmp/RELEASE.api.
export_release() {
	local commit
	commit=$(test/released/releases/commit.sh "$1")
	if ! git cat-file -e "$commit^{commit}" 2>/dev/null; then
		echo "release $1 is not in the git history: run git fetch --unshallow" >&2
		exit 1
	fi
	mkdir "$tmp/$1"
	git archive "$commit" | tar -x -C "$tmp/$1"
	rm -rf "$tmp/$1/cmd" "$tmp/$1/examples" # programs cannot import them
	(cd "$tmp/$1" && "$apidiff" -m -w "$tmp/$1.api" "$module")
}

mapfile -t releases < <(cut -d ' ' -f 1 test/released/releases/releases.txt)
if [ "${ONELEASE_FULL:-}" != 1 ]; then
	releases=("${releases[-1]}")
fi
echo "chosen for this run: the API of ${releases[*]}"

"$apidiff" -m -w "$tmp/new" "$module"
status=0
for release in "${releases[@]}"; do
	accepted=tools/apidiff/$release.txt
	export_release "$release"
	"$apidiff" -m -incompatible "$tmp/$release.api" "$tmp/new" >"$tmp/report" 2>"$tmp/log" || { cat "$tmp/log" >&2 && exit 1; }
	sed -E "s|^- ||; s|$module/||g" "$tmp/report" | sort -u >"$tmp/found"
	if ! sed '/^#/d; /^$/d' "$accepted" | sort | diff -u --label accepted --label found - "$tmp/found"; then
		echo "incompatible changes differ from $accepted: repair those marked +, and delete those marked -" >&2
		status=1
	fi
done
exit $status
