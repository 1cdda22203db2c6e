package stock

import _ "github.com/onelease/onelease/test/testkit/seeded"
