#!/usr/bin/env bash
# manual.sh DIR copies the manual into DIR, with the files that it links to. build.sh runs it.
# The pages for developers also link to source files that the package lacks. Those links become plain text.
set -euo pipefail
mkdir -p "$1"
dir=$(cd "$1" && pwd)
cd "$(dirname "$0")/.."

mapfile -t for_developers < <(find . -name DESIGN.md -not -path './dist/*')
for_developers+=(ARCHITECTURE.md CONTRIBUTING.md)
for file in README.md CHANGELOG.md SECURITY.md docs/*.* docs/other-modes/* "${for_developers[@]}" \
	test/samconform/RESULTS.md test/released/{documented.txt,releases/releases.txt} \
	examples/{minimal,hello,echo,visit,plugin-counter,sam-server,assembly}/main.go examples/board/*.{go,html} examples/{backend,plugin}-python/shout.py; do
	install -D -m 644 "$file" "$dir/$file"
done

# targets_of PAGE prints the relative paths that a page links to.
targets_of() { grep -oE '\]\([^)#: ]+[)#]' "$1" | sed -E 's/^..(.*).$/\1/' || true; }

cd "$dir"
for page in "${for_developers[@]}"; do
	for target in $(targets_of "$page"); do
		[ -e "$(dirname "$page")/$target" ] || sed -i -E "s|\[([^]]*)\]\(${target//./\\.}(#[^)]*)?\)|\1|g" "$page"
	done
done
