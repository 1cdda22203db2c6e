package main

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"

	"golang.org/x/sync/semaphore"
)

// machineSlots is the number of stages that two cores can run concurrently, if those mostly wait.
const machineSlots = 4

// A stage is a target of the Makefile, with the share of the machine that it needs.
type stage struct {
	name  string
	slots int64 // of machineSlots
}

// isBackground reports whether the stage takes only the processor time that the others leave.
func (s stage) isBackground() bool { return s.slots == 0 }

// parseStages parses words of the form NAME or NAME=SLOTS. The default is one slot.
func parseStages(words []string) ([]stage, error) {
	var stages []stage
	for _, word := range words {
		name, number, found := strings.Cut(word, "=")
		if !found {
			number = "1"
		}
		slots, err := strconv.ParseInt(number, 10, 64)
		if err != nil || slots < 0 || slots > machineSlots {
			return nil, fmt.Errorf("stage %s: slots must be a number from 0 to %d", word, machineSlots)
		}
		stages = append(stages, stage{name, slots})
	}
	return stages, nil
}

func stageNames(stages []stage) (names []string) {
	for _, s := range stages {
		names = append(names, s.name)
	}
	return names
}

// selectStages returns the named stages in their original order, or all stages if there are no names.
func selectStages(stages []stage, names []string) ([]stage, error) {
	if len(names) == 0 {
		return stages, nil
	}
	known := stageNames(stages)
	for _, name := range names {
		if !slices.Contains(known, name) {
			return nil, fmt.Errorf("unknown stage %q: choose from %s", name, strings.Join(known, ", "))
		}
	}
	isUnwanted := func(s stage) bool { return !slices.Contains(names, s.name) }
	return slices.DeleteFunc(slices.Clone(stages), isUnwanted), nil
}

// schedule starts the stages in order, each as soon as its slots are free, and waits for them. It starts
// no further stage once ctx is canceled.
func schedule(ctx context.Context, stages []stage, run func(stage)) {
	machine := semaphore.NewWeighted(machineSlots)
	var running sync.WaitGroup
	for _, s := range stages {
		if machine.Acquire(ctx, s.slots) != nil {
			break
		}
		running.Go(func() {
			defer machine.Release(s.slots)
			run(s)
		})
	}
	running.Wait()
}
