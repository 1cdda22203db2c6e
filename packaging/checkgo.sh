#!/usr/bin/env bash
# Names the given version of Go, such as go1.26.8. The package is a static program, which no system update repairs.
# It needs no network, so it cannot know which versions have security faults.
set -euo pipefail

echo "note: the package contains the library of $1; check that with govulncheck ./..., and see docs/upgrading.md" >&2
