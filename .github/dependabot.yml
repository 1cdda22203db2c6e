version: 2
updates:
  - package-ecosystem: gomod
    directories: [/, /tools, /examples/board]
    schedule:
      interval: monthly
    groups:
      go:
        patterns: ["*"]
    ignore: # DESIGN.md says why these are held
      - dependency-name: github.com/eyedeekay/sam3
      - dependency-name: github.com/hashicorp/raft
      - dependency-name: github.com/armon/go-metrics
      - dependency-name: github.com/hashicorp/go-metrics
      - dependency-name: github.com/pires/go-proxyproto
      - dependency-name: github.com/prometheus/common
      - dependency-name: github.com/spf13/pflag
  - package-ecosystem: github-actions
    directory: /
    schedule:
      interval: monthly
