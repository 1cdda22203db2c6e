package plugins

import _ "github.com/onelease/onelease/test/testkit/panictest" // a recovered panic fails its test
