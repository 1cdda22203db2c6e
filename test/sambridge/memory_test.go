package sambridge

import (
	"fmt"
	"maps"
	"math"
	"runtime"
	"slices"
	"strings"
)

// profileRate is the mean number of bytes between two samples of the heap.
const profileRate = 4096

// A memorySnapshot is a snapshot of a process's memory use after garbage collection.
type memorySnapshot struct {
	Heap, Stacks int64 // bytes in use
	Goroutines   int
	// HeapOf estimates the heap by the innermost package of this module that allocated it, from a
	// profile. StartedBy counts goroutines by the package that started them.
	HeapOf, StartedBy map[string]int64
}

// measureMemory returns the memory use of this process.
func measureMemory() memorySnapshot {
	for range 3 { // objects with finalizers need a second cycle
		runtime.GC()
	}
	var stats runtime.MemStats
	runtime.ReadMemStats(&stats)
	return memorySnapshot{
		Heap: int64(stats.HeapAlloc), Stacks: int64(stats.StackInuse), Goroutines: runtime.NumGoroutine(),
		HeapOf: heapByPackage(), StartedBy: goroutinesByPackage(),
	}
}

func heapByPackage() map[string]int64 {
	records := make([]runtime.MemProfileRecord, 10_000)
	for {
		n, ok := runtime.MemProfile(records, false)
		if ok {
			records = records[:n]
			break
		}
		records = make([]runtime.MemProfileRecord, n+1000)
	}
	byPackage := map[string]int64{}
	for _, r := range records {
		byPackage[packageOf(r.Stack(), false)] += scaleSample(r.InUseBytes(), r.InUseObjects())
	}
	return byPackage
}

// scaleSample estimates the bytes that a profile sample represents, as pprof does.
func scaleSample(bytes, objects int64) int64 {
	if objects == 0 {
		return 0
	}
	mean := float64(bytes) / float64(objects)
	return int64(float64(bytes) / (1 - math.Exp(-mean/profileRate)))
}

func goroutinesByPackage() map[string]int64 {
	records := make([]runtime.StackRecord, runtime.NumGoroutine()+1000)
	n, _ := runtime.GoroutineProfile(records)
	byPackage := map[string]int64{}
	for _, r := range records[:n] {
		byPackage[packageOf(r.Stack(), true)]++
	}
	return byPackage
}

const module = "github.com/onelease/onelease/"

// packageOf returns the innermost, or outermost, package of this module in a stack.
func packageOf(stack []uintptr, outermost bool) string {
	found := "other"
	for frames := runtime.CallersFrames(stack); ; {
		frame, more := frames.Next()
		if name, ours := strings.CutPrefix(frame.Function, module); ours {
			found = name[:strings.IndexAny(name+".", ".")]
			if !outermost {
				return found
			}
		}
		if !more {
			return found
		}
	}
}

// since returns the growth from before to m.
func (m memorySnapshot) since(before memorySnapshot) memorySnapshot {
	return memorySnapshot{
		Heap: m.Heap - before.Heap, Stacks: m.Stacks - before.Stacks, Goroutines: m.Goroutines - before.Goroutines,
		HeapOf: difference(m.HeapOf, before.HeapOf), StartedBy: difference(m.StartedBy, before.StartedBy),
	}
}

func difference(now, before map[string]int64) map[string]int64 {
	d := maps.Clone(now)
	for key, n := range before {
		d[key] -= n
	}
	return d
}

// formatPer formats m divided by n, for logs.
func (m memorySnapshot) formatPer(n int) string {
	return fmt.Sprintf("heap %.1f KiB, stacks %.1f KiB, %.2f goroutines; heap by package: %s; goroutines: %s",
		kib(m.Heap)/float64(n), kib(m.Stacks)/float64(n), float64(m.Goroutines)/float64(n),
		formatLargest(m.HeapOf, float64(n)*1024, "%s %.1f KiB"), formatLargest(m.StartedBy, float64(n), "%s %.2f"))
}

func kib(n int64) float64 { return float64(n) / 1024 }

// total returns the sum of heap and stacks in bytes.
func (m memorySnapshot) total() int64 { return m.Heap + m.Stacks }

// formatLargest formats the entries that exceed a twentieth of unit, in descending order.
func formatLargest(amounts map[string]int64, unit float64, format string) string {
	var parts []string
	for _, key := range slices.SortedFunc(maps.Keys(amounts), func(a, b string) int { return int(amounts[b] - amounts[a]) }) {
		if n := float64(amounts[key]) / unit; n > 0.05 {
			parts = append(parts, fmt.Sprintf(format, key, n))
		}
	}
	return strings.Join(parts, ", ")
}
