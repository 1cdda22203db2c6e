#!/bin/sh
# Prints the commit of a release, such as 0.8. It fails if there is no such release.
exec awk -v number="$1" '$1 "" == number { print $2; found = 1 } END { exit !found }' "$(dirname "$0")/releases.txt"
