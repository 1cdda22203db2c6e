name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 4 * * 1" # vulnerabilities become known without a commit

permissions:
  contents: read

jobs:
  test:
    if: github.event_name != 'schedule'
    runs-on: ubuntu-latest
    timeout-minutes: 60
    container:
      image: golang:1.26-bookworm # .ci/install needs Debian
      options: --privileged --init # the tests create namespaces and mounts
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0 # the tests compare with earlier releases
          persist-credentials: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      # A cache never changes, so each commit saves its own, and starts from the newest. Go deletes unused entries.
      - uses: actions/cache@v5
        with:
          path: |
            ~/.cache/go-build
            ~/.cache/staticcheck
            /go/pkg/mod
          key: go-${{ github.sha }}
          restore-keys: go-
      - run: .ci/run
      - if: failure()
        uses: actions/upload-artifact@v6
        with:
          name: logs
          path: bin/checks

  vulnerabilities:
    runs-on: ubuntu-latest
    container: golang:1.26-bookworm
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: go install golang.org/x/vuln/cmd/govulncheck@latest
      - run: govulncheck ./...
        env:
          GOFLAGS: -buildvcs=false
