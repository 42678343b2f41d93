package filterindex

import "hash/maphash"

// tree is a sorted map that never changes; nil is empty. It is a treap (Seidel and Aragon, "Randomized Search Trees"):
// a search tree by key, and a heap by the hash of the key, which keeps its depth logarithmic. A change copies one path.
type tree[V any] struct {
	key         string
	value       V
	priority    uint64
	left, right *tree[V]
}

// seed is random, so that no client can choose names that make a tree deep.
var seed = maphash.MakeSeed()

func (t *tree[V]) get(key string) (value V, found bool) {
	for t != nil {
		switch {
		case key < t.key:
			t = t.left
		case key > t.key:
			t = t.right
		default:
			return t.value, true
		}
	}
	return value, false
}

// each calls visit in the order of the keys.
func (t *tree[V]) each(visit func(key string, value V)) {
	for ; t != nil; t = t.right {
		t.left.each(visit)
		visit(t.key, t.value)
	}
}

// with returns the tree in which key has this value. Its root is always a new node, so the rotations may change it.
func (t *tree[V]) with(key string, value V) *tree[V] {
	if t == nil {
		return &tree[V]{key: key, value: value, priority: maphash.String(seed, key)}
	}
	t = new(*t)
	switch {
	case key < t.key:
		t.left = t.left.with(key, value)
		if top := t.left; top.priority > t.priority {
			t.left = top.right
			top.right = t
			return top
		}
	case key > t.key:
		t.right = t.right.with(key, value)
		if top := t.right; top.priority > t.priority {
			t.right = top.left
			top.left = t
			return top
		}
	default:
		t.value = value
	}
	return t
}

func (t *tree[V]) without(key string) *tree[V] {
	switch {
	case t == nil:
		return nil
	case key == t.key:
		return join(t.left, t.right)
	}
	t = new(*t)
	if key < t.key {
		t.left = t.left.without(key)
	} else {
		t.right = t.right.without(key)
	}
	return t
}

// join returns a tree with the keys of both. All keys of low are below those of high.
func join[V any](low, high *tree[V]) *tree[V] {
	switch {
	case low == nil:
		return high
	case high == nil:
		return low
	case low.priority > high.priority:
		top := new(*low)
		top.right = join(low.right, high)
		return top
	}
	top := new(*high)
	top.left = join(low, high.left)
	return top
}
