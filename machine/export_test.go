package machine

// StartContext starts a machine as Run does, so that a test can give it simulated sockets.
var StartContext = start
