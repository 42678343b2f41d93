package catalog

import (
	"errors"
	"fmt"
	"strings"
	"testing"
)

func keyOf(n int) string { return fmt.Sprintf("%064x", n) }

// stateWithKeys has one node for each key; 0 stands for a node that has announced none.
func stateWithKeys(keys ...int) *State {
	s := newState()
	for i, key := range keys {
		n := &Node{ID: uint64(i + 1), Incarnation: 1, Run: "run", Formats: NewestFormat}
		if key != 0 {
			n.Key = keyOf(key)
		}
		s = s.withNode(n)
	}
	return s
}

func TestAnAdministratorIsLeft(t *testing.T) {
	s := &stateTest{t, newState()}
	revoke := func(key, by int) error {
		return s.do(command{Op: opRevokeKey, Revoke: &Revocation{Key: keyOf(key)}, ByKey: keyOf(by)}).err
	}
	if err := revoke(2, 2); !errors.Is(err, ErrLockout) {
		t.Errorf("its own certificate: %v", err)
	}
	if err := errors.Join(revoke(2, 1), revoke(2, 1), revoke(3, 1), revoke(0, 1)); err != nil {
		t.Fatal(err)
	}
	if err := revoke(1, 2); !errors.Is(err, ErrLockout) {
		t.Errorf("two administrators revoke each other: %v", err)
	}
	for key, want := range []bool{true, false, true, true} {
		if a := s.CurrentAccess(); (a.Revocation(keyOf(key)) != nil) != want || len(a.Revoked) != 3 {
			t.Errorf("key %d in %+v", key, a.Revoked)
		}
	}
}

func TestRevocationOfNodes(t *testing.T) {
	for _, x := range []struct {
		state *State
		asked Revocation
		force bool
		want  string // in the error
	}{
		{stateWithKeys(1, 2, 3), Revocation{Key: keyOf(4)}, false, ""},
		{stateWithKeys(1, 2, 3), Revocation{Key: keyOf(3)}, false, "node 3, which the cluster would disconnect"},
		{stateWithKeys(1, 2, 3), Revocation{Node: 3}, true, ""},
		{stateWithKeys(1, 2, 2), Revocation{Node: 3}, true, "nodes 2, 3, and the other nodes are no majority"},
		{stateWithKeys(1), Revocation{Node: 1}, true, "no majority"},
		{stateWithKeys(1, 2, 0), Revocation{Node: 3}, true, "has not told"},
		{stateWithKeys(1, 2, 3), Revocation{Node: 4}, true, "no node 4"},
		{stateWithKeys(1, 2, 3), Revocation{}, true, "64"},
	} {
		if err := x.state.checkRevocation(&x.asked, x.force, nil); (err == nil) != (x.want == "") || err != nil && !strings.Contains(err.Error(), x.want) {
			t.Errorf("%+v: %v, want %q", x.asked, err, x.want)
		}
	}
	for down, refused := range map[uint64]bool{1: true, 3: false} {
		if err := stateWithKeys(1, 2, 3).checkRevocation(&Revocation{Node: 3}, true, []uint64{down}); (err != nil) != refused {
			t.Errorf("while node %d is down: %v", down, err)
		}
	}
}

func TestRemovalKeepsCertificate(t *testing.T) {
	for want, s := range map[string]*State{
		"": stateWithKeys(1, 1, 3),
		"it is also the certificate of nodes 1, 2":          stateWithKeys(1, 1, 1),
		"it may also be the certificate of node 2":          stateWithKeys(1, 0, 3),
		"the node has not told the cluster its certificate": stateWithKeys(1, 2, 0),
	} {
		if got := s.KeepsCertificate(3); got != want {
			t.Errorf("%q, want %q", got, want)
		}
	}
}
