package peer

import (
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
)

// Two nodes make a handshake before they exchange anything else:
//
//	dialler   magic, HELLO (role peer, mechanism SecretMechanism, its claim)
//	acceptor  AUTH (its claim)
//	dialler   AUTH (HMAC-SHA256 of both claims under the cluster's secret)
//	acceptor  AUTH (the same, with another label)
//
// Both claims carry a fresh nonce, so no proof serves twice, and a node that does not know the secret learns
// nothing that it can send elsewhere. The dialler proves itself first, so a program that only reaches the port gets no
// proof from which it could guess the secret. An ERROR in place of any answer says why the acceptor refuses.
const (
	SecretMechanism = "tidewire-secret"

	// handshakeTime bounds the whole handshake between two nodes.
	handshakeTime = 5 * time.Second
)

// Purpose is what a connection between nodes is for.
type Purpose string

const (
	forRaft   Purpose = "raft"   // requests of all groups, until it ends
	ForJoin   Purpose = "join"   // one joinRequest, one joinAnswer
	forMeet   Purpose = "meet"   // no exchange: the handshake has told each node the other's identity and address
	forGossip Purpose = "gossip" // one exchange of Serf's state, or one ping
	// ForClient carries the traffic of one client that a gateway forwards, until it ends; see frontend/inside.
	ForClient Purpose = "client"

	ForNATS      Purpose = "nats"       // as ForClient, for a client of NATS; see frontend/nats
	ForNATSRoute Purpose = "nats-route" // subscriptions and messages of all clients of NATS, until it ends
)

// Claim is what a node says about itself in a handshake. The other node trusts it once the secret is proved.
type Claim struct {
	Cluster     string `json:"cluster,omitempty"` // empty: the node joins the cluster
	Node        uint64 `json:"node,omitempty"`
	Incarnation uint64 `json:"incarnation,omitempty"`
	Boot        uint64 `json:"boot,omitempty"` // number of this start, see CountStart
	Run         string `json:"run,omitempty"`  // names this start
	Address     string `json:"address,omitempty"`
	External    string `json:"external,omitempty"`
	// Format is the newest data format that the node's build reads. A node of 0.3.0 does not send it.
	Format   int     `json:"format,omitempty"`
	Purpose  Purpose `json:"purpose,omitempty"`
	Compares bool    `json:"compares,omitempty"` // always true: without it, a node of 0.3.0 skips compareMemories
	Nonce    []byte  `json:"nonce"`

	Client       *auth.Identity `json:"client,omitempty"`        // with ForClient: whose connection it is
	ChargesReads bool           `json:"charges_reads,omitempty"` // with ForClient: see port.Entrant
}

func (c *Claim) server() raft.ServerID {
	return raft.ServerID(fmt.Sprintf("%d.%d", c.Node, c.Incarnation))
}

// encode gives the claim a fresh nonce and returns its bytes. The proofs are computed over these bytes.
func (c Claim) encode() []byte {
	c.Nonce = make([]byte, 16)
	_, _ = rand.Read(c.Nonce) // never fails: crypto/rand
	b, err := json.Marshal(c)
	if err != nil {
		panic(err) // strings, numbers and bytes always encode
	}
	return b
}

// proof returns what only a node that knows the secret can compute from the two claims. label tells the two proofs of a
// handshake apart.
func proof(secret, label string, dialler, acceptor []byte) []byte {
	m := hmac.New(sha256.New, []byte(secret))
	for _, part := range [][]byte{[]byte("tidewire peers 1 " + label), dialler, acceptor} {
		_ = binary.Write(m, binary.LittleEndian, uint64(len(part))) // a hash takes everything
		m.Write(part)
	}
	return m.Sum(nil)
}

// errSelf means that the node has dialled itself: its own address is among those that it was given.
var errSelf = errors.New("this is the node itself")

// errSecret is the answer to a wrong proof.
var errSecret = &wire.Error{
	Code:    wire.CodeAuth,
	Message: "the secrets differ: give every node of the cluster the same cluster.secret",
}

// DialHandshake shakes hands on a connection that this node dialled, and returns the other node's claim.
func DialHandshake(c net.Conn, secret string, mine Claim) (theirs Claim, err error) {
	_ = c.SetDeadline(time.Now().Add(handshakeTime))
	dialler := mine.encode()
	hello := wire.Hello{
		MinVersion:  wire.Version,
		MaxVersion:  wire.Version,
		Role:        wire.RolePeer,
		FrameLimit:  wire.MaxFrameLimit,
		Client:      "tidewire/" + env.Version,
		Mechanism:   SecretMechanism,
		Credentials: dialler,
	}
	if _, err := c.Write(hello.AppendTo([]byte(wire.Magic), 0)); err != nil {
		return theirs, err
	}
	acceptor, err := readAuth(c)
	if errors.Is(err, &wire.Error{Code: wire.CodeAuth}) { // before any proof, so the secret is not the reason
		err = env.CertsError(err)
	}
	if err != nil {
		return theirs, err
	}
	if err := json.Unmarshal(acceptor, &theirs); err != nil {
		return theirs, fmt.Errorf("the other node's claim: %w", err)
	}
	if theirs.Run == mine.Run && mine.Run != "" {
		return theirs, errSelf
	}
	if err := sendAuth(c, proof(secret, "dialler", dialler, acceptor)); err != nil {
		return theirs, err
	}
	proved, err := readAuth(c)
	if err != nil {
		return theirs, err
	}
	if !hmac.Equal(proved, proof(secret, "acceptor", dialler, acceptor)) {
		return theirs, errSecret
	}
	return theirs, c.SetDeadline(time.Time{})
}

// acceptHandshake shakes hands on a connection that another node dialled, and returns its claim. dialler is the claim
// in its HELLO, which has been read. When the other node has proved the secret, admit decides whether it may connect.
func acceptHandshake(
	c net.Conn, secret string, dialler []byte, mine Claim, admit func(*Claim) error,
) (theirs Claim, err error) {
	_ = c.SetDeadline(time.Now().Add(handshakeTime))
	if err := json.Unmarshal(dialler, &theirs); err != nil {
		return theirs, &wire.Error{Code: wire.CodeMalformed, Message: "the claim does not decode: " + err.Error()}
	}
	acceptor := mine.encode()
	if err := sendAuth(c, acceptor); err != nil {
		return theirs, err
	}
	proved, err := readAuth(c)
	if err != nil {
		return theirs, err
	}
	if !hmac.Equal(proved, proof(secret, "dialler", dialler, acceptor)) {
		return theirs, errSecret
	}
	if err := admit(&theirs); err != nil {
		return theirs, err
	}
	if err := sendAuth(c, proof(secret, "acceptor", dialler, acceptor)); err != nil {
		return theirs, err
	}
	return theirs, c.SetDeadline(time.Time{})
}

func sendAuth(c net.Conn, data []byte) error {
	a := wire.Auth{Mechanism: SecretMechanism, Data: data}
	_, err := c.Write(a.AppendTo(nil, 0))
	return err
}

// readAuth reads an AUTH and returns its data. If an ERROR comes instead, readAuth returns it as the error.
func readAuth(c net.Conn) ([]byte, error) { return readAuthUpTo(c, wire.MaxHelloFrame) }

func readAuthUpTo(c net.Conn, limit int) ([]byte, error) {
	f, err := readFrame(c, limit)
	if err != nil {
		return nil, err
	}
	if f.Op != wire.OpAuth {
		return nil, fmt.Errorf("%s instead of AUTH", f.Op)
	}
	var a wire.Auth
	if err := a.Decode(f.Body); err != nil {
		return nil, err
	}
	return a.Data, nil
}

// readFrame reads one frame and no byte after it. If it is an ERROR, readFrame returns it as the error.
func readFrame(c net.Conn, limit int) (f wire.Frame, err error) {
	b := make([]byte, wire.HeaderBytes)
	if _, err := io.ReadFull(c, b); err != nil {
		return f, err
	}
	if _, _, err := wire.Decode(b, limit); err != nil && !errors.Is(err, wire.ErrShort) {
		return f, err // before allocating that length
	}
	b = append(b, make([]byte, int(binary.LittleEndian.Uint32(b))+4-len(b))...)
	if _, err := io.ReadFull(c, b[wire.HeaderBytes:]); err != nil {
		return f, err
	}
	f, _, err = wire.Decode(b, limit)
	if err != nil {
		return f, err
	}
	if f.Op == wire.OpError {
		var e wire.Error
		if err := e.Decode(f.Body); err != nil {
			return f, err
		}
		return f, &e
	}
	return f, nil
}
