package port

import (
	"net"
	"sync"

	"github.com/tidewire/tidewire/broker/internal/base/sys"
)

func (pt *Port) Accepting() *acceptor { return pt.accepting }

const AcceptBurst = acceptBurst
const AcceptCost = acceptCost
const AcceptShare = acceptShare

func (a *acceptor) Refused() *[16]sys.Conn { return &a.refused }
func (a *acceptor) Throttle()              { a.throttle() }

func (a *AdminPort) Done() *sync.WaitGroup { return &a.done }
func (a *AdminPort) Take(c net.Conn)       { a.take(c) }

const MaxRefused = maxRefused

var NewAcceptor = newAcceptor

const OnlyTLS = onlyTLS
const TLSCertificate = tlsCertificate
const TLSPlain = tlsPlain
