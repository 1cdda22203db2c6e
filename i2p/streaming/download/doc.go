// Package download lets a long HTTP response continue on its stream when its backend is lost. The owner's backend,
// the heir, repeats the request, and sends nothing until its own response has matched a hash of the bytes so far.
//
// A [Watcher] recognizes a download in the bytes of a stream, and its [Body] hashes it. A [Checkpoint] is what the
// heir gets. A [Backend] connects a stack of streams to the owner, and runs the heir's [Replay]s. Package streaming
// has the part that concerns packets, and package dispatch decides who has a stream. DESIGN.md has the reasons.
//
// This package is unsupported: any release may change, move or delete it.
package download
