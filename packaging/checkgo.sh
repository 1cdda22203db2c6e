#!/usr/bin/env bash
# Names the given version of Go, such as go1.26.12. The package is a static program, which no system update repairs.
# It needs no network, so it knows only of the security faults that were fixed before this release of Onelease.
set -euo pipefail

# The first patch release of each series without those faults.
declare -A fixed_in=([26]=12 [27]=5)

if [[ $1 =~ ^go1\.([0-9]+)(\.([0-9]+))? ]]; then
	series=${BASH_REMATCH[1]}
	patch=${BASH_REMATCH[3]:-0}
	if ((patch < ${fixed_in[$series]:-0})); then
		echo "warning: the library of $1 has known vulnerabilities; build with go1.$series.${fixed_in[$series]} or later" >&2
	fi
fi
echo "note: the package contains the library of $1; check that with govulncheck ./..., and see docs/upgrading.md" >&2
