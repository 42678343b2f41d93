// Package auth decides what clients may do. It does no I/O, because the node calls it for every publish and read.
//
// A principal is the name of a client, followed by the groups that its issuer gives it, with commas between them:
// "corp:ann,corp:group:web". No name has a comma. A group is a role whose members the rules do not list.
//
// Each operation that shows or changes data calls an Authorizer once, with the identity of the session and the resource.
package auth

import (
	"errors"
	"fmt"
	"net/netip"
	"strings"
	"time"
)

// Identity identifies the client of a session. It stays the same for the whole session.
type Identity struct {
	Name   string // empty for an anonymous client
	Method string // how the node verified the identity: "none", "certificate", "token" or MethodOIDC
	Token  string // id of the token, if that is the method
	Node   bool   // the certificate belongs to a node of the cluster, which may do nothing that clients do
	// Expires is when the certificate or the JWT expires, if that is the method. Then the node ends the connection.
	Expires time.Time
	Remote  netip.AddrPort
	// Key is the id of the key in the client's certificate (creds.KeyID). It is also set if a token gives the identity.
	// Revocations name it.
	Key string `json:",omitempty"`
	// WithGroups is the principal, if a JWT has groups. It is one string, so that identities stay comparable.
	WithGroups string `json:",omitempty"`
	// Via is "mcp" if an admin call says that it comes from `tidewire mcp`. The node cannot verify that: it is only for
	// the audit log.
	Via string `json:",omitempty"`
}

// String returns the name, or the address of an anonymous client.
func (id *Identity) String() string {
	if id.Name != "" {
		return id.Name
	}
	return "anonymous@" + id.Remote.String()
}

// Action is an operation that a client asks for.
type Action string

// All actions. The comment beside each says which resource it concerns.
const (
	Publish      Action = "publish"       // a subject
	Read         Action = "read"          // a subject, or a filter
	Describe     Action = "describe"      // a stream; empty for the list of streams
	CreateStream Action = "create-stream" // a stream
	UpdateStream Action = "update-stream" // a stream
	DeleteStream Action = "delete-stream" // a stream; also for purging it

	EraseRecords Action = "erase-records" // a stream

	ChangeConsumer Action = "change-consumer" // empty; needs the right to read what the consumer reads, too

	DescribeNode   Action = "describe-node"   // empty; covers a node, its health and the list of its services
	DescribeConfig Action = "describe-config" // empty
	ReloadConfig   Action = "reload-config"   // empty

	DescribeAccess Action = "describe-access" // empty; covers rules and tokens
	ChangeAccess   Action = "change-access"   // empty

	TransferLeadership Action = "transfer-leadership" // a stream; empty for everything that a node leads
	ChangeNodes        Action = "change-nodes"        // empty; to drain and remove nodes, and to spread replicas

	DescribeClients   Action = "describe-clients"   // empty
	DisconnectClients Action = "disconnect-clients" // empty

	Peer Action = "peer" // empty; to speak Raft as a node of the cluster
)

// actionPhrases describes each action in an error, after "may not". For a missing action, the error uses its name.
var actionPhrases = map[Action]string{
	Describe:           "see the stream",
	CreateStream:       "create the stream",
	UpdateStream:       "change the stream",
	DeleteStream:       "delete the stream",
	EraseRecords:       "erase records of the stream",
	ChangeConsumer:     "change consumers",
	DescribeNode:       "see the state of nodes",
	DescribeConfig:     "see settings",
	ReloadConfig:       "reload settings",
	DescribeAccess:     "see ACLs and tokens",
	ChangeAccess:       "change ACLs and tokens",
	TransferLeadership: "move leaderships",
	ChangeNodes:        "drain or remove nodes, move replicas, switch the autopilot, finish an upgrade, or recover partitions and dismiss losses",
	DescribeClients:    "see the connected clients",
	DisconnectClients:  "disconnect clients",
	Peer:               "connect as a node",
}

// Authorizer decides which actions are allowed. The node calls it on event loops, so its methods must not block.
type Authorizer interface {
	// Authorize returns nil, or an error that unwraps to ErrDenied. It must not keep resource after it returns.
	Authorize(id *Identity, action Action, resource []byte) error
}

// ErrDenied means that the client may not do what it asked for.
var ErrDenied = errors.New("auth: denied")

// DeniedError says which client was refused, and what it asked for.
type DeniedError struct {
	Identity string
	Action   Action
	Resource string
	Advice   string // what to do; may be empty
}

func (e *DeniedError) Error() string {
	what := actionPhrases[e.Action]
	switch {
	case what == "":
		what = string(e.Action)
	case strings.HasPrefix(e.Resource, "/"): // a page over HTTP
		what = "see"
	}
	text := fmt.Sprintf("%s may not %s", e.Identity, what)
	switch {
	case e.Resource != "" && (e.Action == TransferLeadership || e.Action == ChangeNodes):
		text += fmt.Sprintf(" of the stream %q", e.Resource)
	case e.Resource != "":
		text += fmt.Sprintf(" %q", e.Resource)
	case e.Action == Describe:
		text += "s" // "see the streams": the client has asked for the list
	}
	if e.Advice != "" {
		text += ": " + e.Advice
	}
	return text
}
func (e *DeniedError) Unwrap() error { return ErrDenied }

// AllowClients allows every client everything except to be a peer. Use it only if nobody else can reach the node, for
// example on a loopback address.
type AllowClients struct{}

// Authorize implements Authorizer.
func (AllowClients) Authorize(id *Identity, action Action, resource []byte) error {
	if action == Peer {
		return &DeniedError{Identity: id.String(), Action: action, Resource: string(resource)}
	}
	return nil
}
