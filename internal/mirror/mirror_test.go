package mirror

import (
	"reflect"
	"testing"
)

type (
	leaf struct{ N int }
	node struct {
		Name string
		Leaf *leaf
	}
	tree struct{ Nodes, None []node }

	otherLeaf struct{ N int }
	otherNode struct {
		Name string
		Leaf *otherLeaf
	}
	otherTree struct{ Nodes, None []otherNode }
)

func TestCopy(t *testing.T) {
	got := Copy[*otherTree](&tree{Nodes: []node{{"a", &leaf{1}}, {Name: "b"}}})
	if want := (&otherTree{Nodes: []otherNode{{"a", &otherLeaf{1}}, {Name: "b"}}}); !reflect.DeepEqual(got, want) {
		t.Errorf("Copy = %+v, want %+v", got, want)
	}
}

func TestMismatchPanicsWithoutValues(t *testing.T) {
	for name, convert := range map[string]func(){
		"missing field": func() { Copy[[]struct{ Name string }]([]node(nil)) },
		"renamed field": func() { Copy[*struct{ M int }]((*leaf)(nil)) },
		"other type":    func() { Copy[struct{ N string }](leaf{}) },
	} {
		t.Run(name, func(t *testing.T) {
			defer func() {
				if recover() == nil {
					t.Error("Copy did not panic")
				}
			}()
			convert()
		})
	}
}
