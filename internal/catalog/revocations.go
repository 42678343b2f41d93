package catalog

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/tidewire/tidewire/internal/auth/creds"
)

// MaxRevocations is how many keys operators can revoke. The removal of a node revokes its key even beyond that.
const MaxRevocations = 10000

// maxHolderName is the longest name in a certificate (creds.HolderOf).
const maxHolderName = 200

// ErrRevocation is the reason of an *AccessError for a revocation that names no key, or that would cut off nodes.
var ErrRevocation = errors.New("cluster: invalid revocation")

// Revocation makes all certificates with one key invalid. It never expires, because a renewal can give the key a new
// certificate at any time.
type Revocation struct {
	Key  string     `json:"key"`            // creds.KeyID
	Role creds.Role `json:"role,omitempty"` // of the holder, if it is known; only for lists
	Name string     `json:"name,omitempty"` // of the holder, if it is known; only for lists
	Node uint64     `json:"node,omitempty"` // a node that had the key
	Time int64      `json:"time"`           // Unix ms
}

func (a *Access) findRevocation(key string) (at int, found bool) {
	return slices.BinarySearchFunc(a.Revoked, key, func(r Revocation, key string) int {
		return strings.Compare(r.Key, key)
	})
}

// Revocation returns the revocation of a key, or nil.
func (a *Access) Revocation(key string) *Revocation {
	if at, found := a.findRevocation(key); found {
		return &a.Revoked[at]
	}
	return nil
}

// revoke adds the revocation of cmd, and returns it. If the key was revoked before, it returns that revocation.
//
// The client that asks must keep a valid certificate or token. It is an administrator, so one is certainly left, even
// if two of them revoke each other at the same time.
func (a *Access) revoke(cmd *command) (r result, changed bool) {
	at, found := a.findRevocation(cmd.Revoke.Key)
	switch {
	case found:
		return result{revoked: &a.Revoked[at]}, false
	case cmd.ByKey == cmd.Revoke.Key || a.Revocation(cmd.ByKey) != nil:
		// The client revokes its own key, or another administrator has revoked it since the request was authorized.
		detail := "you would have no valid certificate afterwards: " +
			"revoke it with another certificate or token of an administrator, " +
			"which proves that there is one"
		return result{err: &AccessError{Detail: detail, reason: ErrLockout}}, false
	case len(a.Revoked) >= MaxRevocations && cmd.Op != opForgetNode:
		detail := fmt.Sprintf("%d certificates are revoked, which is the limit: remove the ACLs of the client instead",
			len(a.Revoked))
		return result{err: &AccessError{Detail: detail, reason: ErrLimit}}, false
	}
	added := *cmd.Revoke
	added.Time = cmd.Now
	a.Revoked = slices.Concat(a.Revoked[:at], []Revocation{added}, a.Revoked[at:])
	return result{revoked: &added}, true
}

// Revoke makes all certificates with a key invalid, and returns the revocation. r must have either Key, or the Node
// that has the key. byKey is the key of the client that asks, if it shows a certificate. Without force, Revoke refuses
// a key that a node of the cluster has. With it, the other nodes must be a majority, without those in down. The call
// can be repeated.
//
// Errors: *AccessError with ErrRevocation, ErrLockout or ErrLimit; errors of package raft.
func (c *Catalog) Revoke(
	ctx context.Context, r Revocation, byKey string, force bool, down ...uint64,
) (*Revocation, error) {
	if err := c.Confirm(ctx); err != nil { // a node may have announced a new key a moment ago
		return nil, err
	}
	s := c.State()
	if err := s.checkRevocation(&r, force, down); err != nil {
		return nil, err
	}
	done, err := c.propose(ctx, command{Op: opRevokeKey, Revoke: &r, ByKey: byKey})
	return done.revoked, err
}

// checkRevocation completes r with what the catalog knows of the nodes. It returns an error if r must not be made. The
// check comes before the command, because the result of a command must not depend on Node.Key.
func (s *State) checkRevocation(r *Revocation, force bool, down []uint64) error {
	refuse := func(format string, args ...any) error {
		return &AccessError{Detail: fmt.Sprintf(format, args...), reason: ErrRevocation}
	}
	switch n := s.Nodes[r.Node]; {
	case r.Node == 0:
	case r.Key != "":
		return refuse("name either a key or a node")
	case n == nil:
		return refuse("this cluster has no node %d: name the file of its certificate instead", r.Node)
	case n.Key == "":
		return refuse("node %d has not told the cluster its certificate: name the file of the certificate instead",
			r.Node)
	default:
		r.Key = n.Key
	}
	switch {
	case !creds.IsKeyID(r.Key): // the error does not repeat it: it may be a secret
		return refuse("the id of a key has 64 of the characters 0-9 a-f")
	case r.Role != "" && r.Role != creds.Node && r.Role != creds.Client:
		return refuse("the role must be %s or %s", creds.Node, creds.Client)
	case len(r.Name) > maxHolderName:
		return refuse("the name has more than %d bytes", maxHolderName)
	case s.CurrentAccess().Revocation(r.Key) != nil:
		return nil
	}
	// Revoking the key of a node disconnects that node. The other nodes must still form a majority.
	holders := s.nodesWithKey(r.Key)
	left := 0 // the nodes that keep a valid certificate
	up := 0   // those of them that answer
	if len(holders) == 0 {
		return nil
	}
	for _, n := range s.members() {
		if n.Key != r.Key && s.CurrentAccess().Revocation(n.Key) == nil {
			left++
			if !slices.Contains(down, n.ID) {
				up++
			}
		}
	}
	switch {
	case left <= len(s.members())/2:
		return refuse(
			"it is the certificate of %s, and the other nodes are no majority: "+
				"first give each of them a certificate with a new key",
			nameNodes(holders))
	case up <= len(s.members())/2:
		return refuse(
			"it is the certificate of %s, and the other nodes that answer are not a majority: first start or fix %s",
			nameNodes(holders), nameNodes(down))
	case !force:
		return refuse(
			"it is the certificate of %s, which the cluster would disconnect: "+
				"first put a certificate with a new key there, or give --force",
			nameNodes(holders))
	}
	r.Role = creds.Node
	r.Node = holders[0]
	return nil
}

// nodesWithKey returns the members whose certificate has a key.
func (s *State) nodesWithKey(key string) (ids []uint64) {
	for _, n := range s.members() {
		if n.Key == key {
			ids = append(ids, n.ID)
		}
	}
	return ids
}

// nameNodes names nodes, such as "node 1" or "nodes 1, 2".
func nameNodes(ids []uint64) string {
	if len(ids) == 1 {
		return "node " + nodeNumbers(ids)
	}
	return "nodes " + nodeNumbers(ids)
}

// KeepsCertificate returns why the certificate of a node stays valid when the node leaves the cluster. It returns "" if
// the removal revokes it.
func (s *State) KeepsCertificate(id uint64) (why string) {
	n := s.Nodes[id]
	if n == nil || n.Key == "" {
		return "the node has not told the cluster its certificate"
	}
	if others := without(s.nodesWithKey(n.Key), id); len(others) > 0 {
		return "it is also the certificate of " + nameNodes(others)
	}
	if unknown := s.nodesWithKey(""); len(unknown) > 0 {
		return "it may also be the certificate of " + nameNodes(unknown)
	}
	return ""
}
