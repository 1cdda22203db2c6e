package cluster_test

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/anishathalye/porcupine"
)

// The model of a service consists of independent parts:
//
//   - The Destination is a register that holds the fencing token and date of the last LeaseSet.
//     Each issued LeaseSet must increase both. A read of the leader's state may return higher
//     values, since not every issued LeaseSet is observed, but never lower ones.
//   - Each frontend is a register that holds the highest token it has accepted. It refuses lower
//     tokens and no others.
//   - Each setting that operators write is a register.
//
// An operation with an unknown outcome has a nil output. It may take effect at any time after it
// starts, which is equivalent to allowing it never to take effect.

// Operation inputs. Each identifies the part that it applies to.
type (
	// issue is an observed LeaseSet, which was issued at some earlier time.
	issue struct {
		token     fencingToken
		published int64
	}
	// issuedRead is a read of the leader's state. Its output is a lastIssued.
	issuedRead struct{}
	// offered is a LeaseSet sent to a frontend. Its output is whether the frontend accepted it.
	offered struct {
		frontend string
		token    fencingToken
	}
	// write is a change; the output is true if it was acknowledged.
	write struct {
		setting string
		value   int64
	}
	// read is a read of a setting from the leader's state. Its output is the value.
	read struct{ setting string }
)

// lastIssued is the state of the Destination's register.
type lastIssued struct {
	token     fencingToken
	published int64
}

func partName(input any) string {
	switch in := input.(type) {
	case offered:
		return "frontend " + in.frontend
	case write:
		return "setting " + in.setting
	case read:
		return "setting " + in.setting
	}
	return "destination"
}

// partition splits a history into its parts.
func partition(ops []porcupine.Operation) (parts [][]porcupine.Operation) {
	index := map[string]int{}
	for _, op := range ops {
		name := partName(op.Input)
		i, known := index[name]
		if !known {
			i = len(parts)
			index[name] = i
			parts = append(parts, nil)
		}
		parts[i] = append(parts[i], op)
	}
	return parts
}

// step reports whether an operation is legal in the given state of its part, and returns the next
// state. The initial state is nil for every part, because only the operations distinguish the
// parts.
func step(state, input, output any) (bool, any) {
	switch in := input.(type) {
	case issue:
		last := stateOr(state, lastIssued{})
		next := lastIssued(in)
		increases := in.token.compare(last.token) > 0 && in.token.Seq > last.token.Seq && in.published > last.published
		return increases, next
	case issuedRead:
		if output == nil {
			return true, state
		}
		last, found := stateOr(state, lastIssued{}), output.(lastIssued)
		return found.token.compare(last.token) >= 0 && found.published >= last.published, found
	case offered:
		highest := stateOr(state, fencingToken{})
		if accepted := output.(bool); !accepted {
			return in.token.compare(highest) < 0, state
		}
		return in.token.compare(highest) >= 0, in.token
	case write:
		return true, in.value
	case read:
		if output == nil {
			return true, state
		}
		return stateOr(state, int64(0)) == output.(int64), state
	}
	return false, state
}

func stateOr[T any](state any, initial T) T {
	if state == nil {
		return initial
	}
	return state.(T)
}

var model = porcupine.Model{
	Partition: partition,
	Init:      func() any { return nil },
	Step:      step,
	DescribeOperation: func(input, output any) string {
		return fmt.Sprintf("%T%+v: %v", input, input, output)
	},
}

// prunedModel returns the model, except that no step may pass over one of the issues in ops. That issue could
// never follow, but the search would find out only after trying all subsets of the concurrent ones.
func prunedModel(ops []porcupine.Operation) porcupine.Model {
	pruned := model
	pruned.Step = func(state, input, output any) (bool, any) {
		legal, next := step(state, input, output)
		reached, isDestination := next.(lastIssued)
		if !legal || !isDestination {
			return legal, next
		}

		last := stateOr(state, lastIssued{})
		isSkipped := func(op porcupine.Operation) bool {
			other, ok := op.Input.(issue)
			if !ok || op.Input == input {
				return false
			}
			return other.token.compare(last.token) > 0 && other.token.compare(reached.token) <= 0
		}
		return !slices.ContainsFunc(ops, isSkipped), next
	}
	return pruned
}

// operations returns the whole history as porcupine operations.
func (h *history) operations() []porcupine.Operation {
	h.mu.Lock()
	defer h.mu.Unlock()
	ops := slices.Clone(h.ops)
	for _, o := range h.offers {
		at := h.timestamp(o.at)
		ops = append(ops, porcupine.Operation{Input: offered{o.frontend, o.token}, Call: at, Output: !o.refused, Return: at})
	}
	return append(ops, h.issuesLocked()...)
}

// deliveryWindow is the minimum length of the interval, ending when a LeaseSet is first observed,
// in which the model allows it to have been issued.
const deliveryWindow = 5 * time.Second

// issuesLocked returns one operation for each distinct observed LeaseSet. The time of issue is
// unknown, so each is assumed to precede its first observation and to follow the order of the
// fencing tokens. The model checks whether that is possible. The assumption also bounds the search.
func (h *history) issuesLocked() (issues []porcupine.Operation) {
	known := map[issue]bool{}
	for _, o := range h.offers {
		if in := (issue{o.token, o.published}); !known[in] {
			known[in] = true
			at := h.timestamp(o.at)
			issues = append(issues, porcupine.Operation{Input: in, Call: at - deliveryWindow.Nanoseconds(), Output: true, Return: at})
		}
	}
	slices.SortStableFunc(issues, func(a, b porcupine.Operation) int {
		return a.Input.(issue).token.compare(b.Input.(issue).token)
	})
	for i, next := range slices.Backward(issues) {
		if i > 0 {
			issues[i-1].Call = min(issues[i-1].Call, next.Call-1)
		}
		issues[i].Call = min(issues[i].Call, h.firstReadLocked(next.Input.(issue).token))
	}
	return issues
}

// firstReadLocked returns the start time of the first read that returned token p or a later one.
func (h *history) firstReadLocked(p fencingToken) int64 {
	first := forever
	for _, op := range h.ops {
		if found, ok := op.Output.(lastIssued); ok && found.token.compare(p) >= 0 {
			first = min(first, op.Call)
		}
	}
	return first
}

// violations returns every reason why a correct system could not have produced this history.
func (h *history) violations() (faults []string) {
	h.mu.Lock()
	faults = append(faults, h.sameDateLocked()...)
	faults = append(faults, h.rollbacksLocked()...)
	faults = append(faults, h.staleLeasesLocked()...)
	h.mu.Unlock()
	for _, ops := range partition(h.operations()) {
		if result := porcupine.CheckOperationsTimeout(prunedModel(ops), ops, searchTimeout); result != porcupine.Ok {
			faults = append(faults, fmt.Sprintf("%s: %s: no valid linearization of its %d operations: %s", partName(ops[0].Input), result, len(ops), formatOperations(ops)))
		}
	}
	return faults
}

// searchTimeout limits the search for a linearization of one part. For a valid history the search
// finishes almost immediately.
const searchTimeout = time.Minute

// formatOperations formats the last operations of a part.
func formatOperations(ops []porcupine.Operation) string {
	var b strings.Builder
	for _, op := range ops[max(0, len(ops)-40):] {
		fmt.Fprintf(&b, "\n\t%.3f-%.3f %s", float64(op.Call)/1e9, float64(op.Return)/1e9, model.DescribeOperation(op.Input, op.Output))
	}
	return b.String()
}
