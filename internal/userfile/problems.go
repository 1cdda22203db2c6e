package userfile

import (
	"errors"
	"fmt"
	"slices"
)

// MaxProblems is how many problems of a file a command lists.
const MaxProblems = 10

// OmittedProblems ends a list of problems. It is the number of those that are not listed.
type OmittedProblems int

func (n OmittedProblems) Error() string {
	return fmt.Sprintf("and %d more: a command lists at most %d problems of a file", int(n), MaxProblems)
}

// JoinProblems is like errors.Join, but only counts the problems beyond MaxProblems.
func JoinProblems(problems []error) error {
	if omitted := len(problems) - MaxProblems; omitted > 0 {
		problems = append(slices.Clone(problems[:MaxProblems]), OmittedProblems(omitted))
	}
	return errors.Join(problems...)
}
