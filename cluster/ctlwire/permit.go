package ctlwire

import "time"

// PermitLifetime is how long a clusterpb.Permit lasts, from the moment at which the owner requested
// it. It outlasts the replacement of a leader. It is part of the protocol: a new leader relies on it
// for the permits of its predecessor.
const PermitLifetime = 10 * time.Second
