//go:build sim || faults

package conformance_test

import (
	"bytes"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/access"
	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/node"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/auth/creds"
	"github.com/tidewire/tidewire/internal/testing/issuertest"
	"github.com/tidewire/tidewire/internal/testing/nodeswitch"
	"github.com/tidewire/tidewire/proto/wire"
)

// site is a cluster that several behaviours share.
type site struct {
	nodes  []*node.Node
	ca     *TestCA            // nil: the nodes are open
	admin  string             // directory with the certificate of the administrator
	issuer *issuertest.Issuer // only with ca
	cables *nodeswitch.Switch
	full   atomic.Bool // the disks are full
	names  atomic.Int64
}

var sites = map[string]func(*testing.T) *site{
	"secure": func(t *testing.T) *site {
		s := &site{ca: NewCA(t), issuer: issuertest.New(t)}
		s.admin = s.ca.Client(string(Administrator))
		s.nodes = StartSecureCluster(t, s.ca, 3, openDoors, Trusts(s.issuer), func(c *env.Config) { c.AuditLog = filepath.Join(t.TempDir(), "audit") })
		return s
	},
	"cold": func(t *testing.T) *site { // its readers meet the disk
		return &site{nodes: StartCluster(t, 3, openDoors, Tiers(t.TempDir()), func(c *env.Config) { c.HotMemory, c.KeepInterval = 1, 100*time.Millisecond })}
	},
	"single": func(t *testing.T) *site { return &site{nodes: []*node.Node{StartNode(t, t.TempDir(), openDoors)}} },
	"crowded": func(t *testing.T) *site { // keys have filled its memory
		n := StartNode(t, t.TempDir(), openDoors)
		n.Memory.Keys.Add(n.Memory.Keys.Limit())
		return &site{nodes: []*node.Node{n}}
	},
	"switched": func(t *testing.T) *site {
		s, free := &site{cables: nodeswitch.New(t)}, NewAlike(t, 3, nil).Addresses
		s.nodes = StartCluster(t, 3, openDoors, func(c *env.Config) {
			c.Address, free = free[0], free[1:]
			c.Advertise = s.cables.Port(c.Address)
		})
		return s
	},
}

func openDoors(c *env.Config) {
	ServeNATS(c)
	c.KafkaEnabled, c.NATSMaxPayload = true, wire.MaxRecord
	c.ConsoleMode, c.SegmentBytes = env.ConsoleWrite, 64<<10
	c.HandshakeTimeout = Patience // many cells connect at the same time
	c.Dev = c.Certs == ""         // otherwise a publish creates its stream
}

func (s *site) newName(begin string) string { return fmt.Sprint(begin, s.names.Add(1)) }

// confirm waits until all nodes know the catalog as it is.
func (s *site) confirm(t *testing.T) {
	for _, n := range s.nodes {
		Eventually(t, "the node knows the catalog", func() bool { return n.Catalog.Confirm(t.Context()) == nil })
	}
}

// audited returns what the audit logs of all nodes have about a client by now.
func (s *site) audited(t *testing.T, who string) (entries []access.AuditEntry) {
	mark := s.newName("mark") + "."
	for _, n := range s.nodes {
		n.Guard.Audit.Acted(new(auth.Identity), mark, "", "", nil) // a node writes its lines in order
		var log []byte
		Eventually(t, "the audit log is written", func() bool {
			log, _ = os.ReadFile(n.Config().AuditLog)
			return bytes.Contains(log, []byte(mark))
		})
		for line := range bytes.Lines(log) {
			var e access.AuditEntry
			if bytes.Contains(line, []byte(who)) && json.Unmarshal(line, &e) == nil && e.Who == who {
				entries = append(entries, e)
			}
		}
	}
	return entries
}

// user is a client at one node.
type user struct {
	t      *testing.T
	node   *node.Node
	certs  string // directory; empty in an open cluster
	token  string // if not empty, the user sends it instead of the certificate
	name   string // in a JWT; empty for other users, who have the name of their cell
	pinned bool   // it reaches no other node
}

// tls configures a connection. Clients of NATS and Kafka name no protocol.
func (u *user) tls(protocol string) *tls.Config {
	dir, err := creds.Open(u.certs, creds.Client)
	if err != nil {
		u.t.Fatal(err)
	}
	config := dir.ClientConfig("127.0.0.1", protocol)
	if u.token != "" {
		config.GetClientCertificate = nil
	}
	if protocol == "" {
		config.NextProtos = nil
	}
	return config
}

// authorize adds the user's token to a request, and returns the request.
func (u *user) authorize(r *http.Request) *http.Request {
	if u.token != "" {
		r.Header.Set("Authorization", "Bearer "+u.token)
	}
	return r
}
