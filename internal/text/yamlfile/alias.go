package yamlfile

import (
	"fmt"

	"go.yaml.in/yaml/v4"
)

const (
	// maxExpansion limits the bytes that all aliases of a file stand for, because nested aliases grow exponentially.
	maxExpansion = 8 << 20
	// nodeBytes is what a node counts besides its text.
	nodeBytes = 8
)

// Resolve replaces each alias in the documents with its value, which they then share, and removes the anchors. An
// anchor is valid from its end to the end of its document, so the result has no cycles. Keys stay as they are, also
// merge keys: only the caller knows which keys are equal.
func Resolve(documents []*yaml.Node) *Mistake {
	var r resolver
	for i := range documents {
		r.sizes = map[*yaml.Node]int{}
		r.resolve(&documents[i])
	}
	return r.mistake
}

type resolver struct {
	sizes    map[*yaml.Node]int // expanded size of each complete node that had an anchor
	expanded int                // bytes that the aliases so far stand for
	mistake  *Mistake           // the first one
}

// resolve resolves a node in place, and returns its expanded size.
func (r *resolver) resolve(at **yaml.Node) int {
	n := *at
	if r.mistake != nil {
		return 0
	}
	if n.Kind == yaml.AliasNode {
		// sizes gets a node only after its last child. So an alias inside its own anchor, which would be a cycle, finds
		// no entry.
		size, complete := r.sizes[n.Alias]
		r.expanded += size
		if !complete {
			r.refuse(n, noAnchor(n.Value))
		} else if r.expanded > maxExpansion {
			r.refuse(n, fmt.Sprintf("its aliases expand to more than %d MiB: nest fewer of them, or split the file",
				maxExpansion>>20))
		}
		*at = n.Alias
		return nodeBytes + size
	}
	size := nodeBytes + len(n.Value)
	for i, child := range n.Content {
		if isKey := n.Kind == yaml.MappingNode && i%2 == 0; isKey {
			size += len(child.Value)
		} else {
			size += r.resolve(&n.Content[i])
		}
	}
	if n.Anchor != "" {
		n.Anchor = ""
		r.sizes[n] = size
	}
	return size
}

func (r *resolver) refuse(at *yaml.Node, what string) {
	r.mistake = &Mistake{Line: at.Line, What: what}
}

func noAnchor(alias string) string {
	return fmt.Sprintf("the alias *%.80s has no complete anchor &%.80[1]s before it in the same document", alias)
}
