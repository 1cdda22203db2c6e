package main

import _ "github.com/onelease/onelease/internal/testkit/panictest" // a recovered panic fails its test
