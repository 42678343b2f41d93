package yamlfile

import (
	"fmt"

	"github.com/goccy/go-yaml/ast"
)

const (
	// maxExpansion limits the bytes that all aliases of a file stand for, because nested aliases grow exponentially.
	maxExpansion = 8 << 20
	// nodeBytes is what a node counts besides its text.
	nodeBytes = 8
)

// Resolve replaces each anchor and alias in the documents with its value, which they then share. An anchor is valid
// from its end to the end of its document, so the result has no cycles. Merge keys stay: only the caller knows which
// keys are equal.
func Resolve(documents []ast.Node) *Mistake {
	var r resolver
	for i := range documents {
		r.anchors = map[string]anchored{}
		r.resolve(&documents[i])
	}
	return r.mistake
}

type resolver struct {
	anchors  map[string]anchored
	expanded int      // bytes that the aliases so far stand for
	mistake  *Mistake // the first one
}

type anchored struct {
	value ast.Node
	size  int
}

// resolve resolves a node in place, and returns its expanded size.
func (r *resolver) resolve(at *ast.Node) (size int) {
	if *at == nil || r.mistake != nil {
		return 0
	}
	switch n := (*at).(type) {
	case *ast.AnchorNode:
		name := n.Name.GetToken().Value
		delete(r.anchors, name)
		size = r.resolve(&n.Value)
		*at = n.Value
		r.anchors[name] = anchored{n.Value, size}
	case *ast.AliasNode:
		name := n.Value.GetToken().Value
		to, ok := r.anchors[name]
		r.expanded += to.size
		if !ok {
			r.refuse(n, "the alias *%.80s has no complete anchor &%.80[1]s before it in the same document", name)
		} else if r.expanded > maxExpansion {
			r.refuse(n, "its aliases expand to more than %d MiB: nest fewer of them, or split the file", maxExpansion>>20)
		}
		*at = to.value
		size = to.size
	case *ast.MappingNode:
		for _, pair := range n.Values {
			size += r.pair(pair)
		}
	case *ast.MappingValueNode:
		size = r.pair(n)
	case *ast.SequenceNode:
		for i := range n.Values {
			size += r.resolve(&n.Values[i])
		}
	default:
		text, _ := Scalar(n)
		size = len(text)
	}
	return nodeBytes + size
}

func (r *resolver) pair(n *ast.MappingValueNode) int {
	key, _ := Scalar(n.Key)
	return len(key) + r.resolve(&n.Value)
}

func (r *resolver) refuse(at ast.Node, format string, args ...any) {
	r.mistake = &Mistake{Line: at.GetToken().Position.Line, What: fmt.Sprintf(format, args...)}
}
