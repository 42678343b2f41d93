package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"syscall"

	"github.com/tidewire/tidewire/bench"
	"github.com/tidewire/tidewire/broker"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/text/errorinfo"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/problem"
	"github.com/tidewire/tidewire/internal/text/prose"
	"github.com/tidewire/tidewire/proto/wire"
)

// Report prints err to stderr, as text or JSON, and returns the exit code.
func (a *App) Report(err error) int {
	if err == nil {
		return 0
	}
	if code, ok := errors.AsType[problem.Silent](err); ok {
		return int(code)
	}
	p := asProblem(err)
	report := toProblemJSON(p)
	if a.Format == FormatJSON {
		_ = WriteJSON(a.Err, report)
		return cmp.Or(p.Code, problem.ExitError)
	}
	label := "error:"
	if report.ID != "" {
		label = "error " + report.ID + ":"
	}
	fmt.Fprintf(a.Err, "%s %s\n", a.Red(label), report.What)
	if report.Why != "" {
		fmt.Fprintf(a.Err, "  why: %s\n", indent(report.Why))
	}
	if report.Do != "" {
		fmt.Fprintf(a.Err, "  do:  %s\n", indent(report.Do))
	}
	return cmp.Or(p.Code, problem.ExitError)
}

func asProblem(err error) *problem.Error {
	if p, ok := errors.AsType[*problem.Error](err); ok {
		return p
	}
	return &problem.Error{ID: explain.Unexpected, What: err.Error()}
}

// Described returns err as Report prints it with -o json.
func Described(err error) ProblemJSON { return toProblemJSON(asProblem(err)) }

// ProblemJSON is an error as -o json prints it to stderr.
type ProblemJSON struct {
	ID   string `json:"id" doc:"error number, for tidewire explain and docs/reference/errors.md"`
	Name string `json:"name" doc:"short name of the error"`
	What string `json:"what" doc:"what happened"`
	Why  string `json:"why,omitempty" doc:"the cause, if it is known"`
	Do   string `json:"do,omitempty" doc:"what to do"`

	*problem.Fate
	errorinfo.Fields
}

// toProblemJSON converts p for printing. If p has no advice of its own, the advice comes from internal/text/explain.
func toProblemJSON(p *problem.Error) ProblemJSON {
	id := p.ID
	if narrower, ok := causeID(p.Err); ok {
		id = narrower
	}
	out := ProblemJSON{What: p.What, Do: p.Todo, Fate: p.Fate}
	if p.Err != nil {
		out.Why = strings.TrimSpace(Reason(p.Err))
	}
	if refusal := refusalIn(p.Err); refusal != nil {
		out.Fields = errorinfo.JSON(refusal.About, refusal.Transient)
	} else if id == explain.DiskAlmostFull {
		out.Fields = errorinfo.JSON(wire.About{Detail: wire.DetailDiskFull}, false)
	}
	if e, ok := explain.Lookup(id); ok {
		out.ID = id.String()
		out.Name = e.Name
		out.Do = cmp.Or(p.Todo, Advice(p.Err), e.Remedy)
	}
	return out
}

func indent(s string) string { return strings.ReplaceAll(strings.TrimSpace(s), "\n", "\n       ") }

// Reason returns the message of err for the user, without the prefix that the client library adds.
func Reason(err error) string {
	if e, ok := errors.AsType[*client.Error](err); ok {
		switch {
		case e.Message != "" && e.Err != nil:
			return e.Message + ": " + Reason(e.Err)
		case e.Message != "":
			return e.Message
		case e.Err != nil:
			return Reason(e.Err)
		}
	}
	if errors.Is(err, client.ErrUnreachable) {
		return strings.Replace(err.Error(), context.DeadlineExceeded.Error(), "no answer in time", 1)
	}
	if errors.Is(err, context.DeadlineExceeded) {
		return "no answer in time"
	}
	return prose.Unprefixed(err, "tidewire")
}

// Advice tells the user what to do about err. It is empty if err has no error number of its own.
func Advice(err error) string {
	refusal := refusalIn(err)
	if refusal != nil && refusal.Detail == wire.DetailReadOnly { // this shares its error number with UNSUPPORTED
		return "Connect to the cluster that takes the writes."
	}
	if refusal != nil && tokenAdvice[refusal.Detail] != "" && !isLoginError(err) {
		return tokenAdvice[refusal.Detail]
	}
	if id, ok := causeID(err); ok {
		e, _ := explain.Lookup(id)
		return e.Remedy
	}
	return ""
}

// tokenAdvice is what to do about a token that a node has refused. These refusals have the number of AUTH or OVERLOADED.
var tokenAdvice = map[wire.Detail]string{
	wire.DetailTokenExpired: "Get a new token. For a long command, keep replacing the file of --token-file " +
		"before its token expires, or use `tidewire login`.",
	wire.DetailTokenEnded: "Run the command again, with a token that is valid for longer or with `tidewire login`.",
	wire.DetailTokenAudience: "Ask the issuer for a token with the audience that the setting auth.issuers has. " +
		"In Kubernetes, set `audience` of the projected token.",
	wire.DetailTokenIssuer: "Use a token of an issuer that this cluster trusts, " +
		"or let the operator add this one to the setting auth.issuers.",
	wire.DetailTokenEarly: "Correct the clock of the node or of the issuer.",
	wire.DetailNeedsUpgrade: "Let an administrator run `tidewire cluster upgrade` when all nodes have the new version. " +
		"Until then, use a certificate or a token of `tidewire token create`.",
	wire.DetailIssuerDown: "Try again later. `tidewire why` tells an administrator why the node does not reach the issuer.",
	wire.DetailShutOut:    "Ask an administrator, who can remove the ACL with `tidewire acl rm`. A new token does not help.",
}

func isLoginError(err error) bool {
	_, ok := errors.AsType[loginError](err)
	return ok
}

// causeID derives an error number from err itself: from a node's error code, or from the way a connection has failed.
func causeID(err error) (explain.ID, bool) {
	if err == nil {
		return 0, false
	}
	if isLoginError(err) {
		return explain.LoginEnded, true
	}
	// On a full disk, scripts expect this number for a change of a consumer, and OVERLOADED for other admin calls.
	refusal := refusalIn(err)
	if refusal != nil && refusal.Consumer != "" && refusal.Detail == wire.DetailDiskFull {
		return explain.DiskAlmostFull, true
	}
	if e, ok := errors.AsType[*troubleError](err); ok {
		if e.check == "disk" {
			return explain.DiskAlmostFull, true
		}
		return explain.NotReady, true
	}
	if _, ok := errors.AsType[*adminAddressError](err); ok {
		return explain.AdminElsewhere, true
	}
	if e, ok := errors.AsType[*client.Error](err); ok {
		if id := explain.Wire(uint16(e.Code)); known(id) {
			return id, true
		}
	}
	if e, ok := errors.AsType[*net.OpError](err); ok && e.Timeout() {
		return explain.Timeout, true
	}
	for _, c := range []struct {
		err error
		id  explain.ID
	}{
		{errWantsTLS, explain.TLSOnPlain},
		{errNoTLS, explain.NoTLS},
		{client.ErrUntrusted, explain.Untrusted},
		{client.ErrUnreachable, explain.NoRouteToLeader},
		{errSlowed, explain.QuotaRate},
		{ErrNoAck, explain.NoAck},
		{bench.ErrNoAnswer, explain.NoAck},
		{syscall.ECONNREFUSED, explain.Refused},
		{syscall.EHOSTUNREACH, explain.Unreachable},
		{syscall.ENETUNREACH, explain.Unreachable},
		{context.DeadlineExceeded, explain.Timeout},
		{client.ErrDisconnected, explain.Disconnected},
		{syscall.ECONNRESET, explain.Disconnected},
	} {
		if errors.Is(err, c.err) {
			return c.id, true
		}
	}
	if _, ok := errors.AsType[*net.DNSError](err); ok {
		return explain.UnknownHost, true
	}
	return 0, false
}

// known reports whether this build has an explanation for an error number.
func known(id explain.ID) bool {
	_, ok := explain.Lookup(id)
	return ok
}

// ErrNoAck is wrapped by the error for records that were sent, and not acked in time.
var ErrNoAck = errors.New("no ack came")

// NodeExitCode returns the exit code for an error that stopped a node or kept it from starting.
func NodeExitCode(err error) int {
	switch broker.ErrorID(err) {
	case explain.DataDirInUse, explain.DataDirForeign, explain.DataDirVersion, explain.DataDirDamaged,
		explain.DataDirReadOnly,
		explain.DataDirNoDir, explain.DataDirDenied, explain.DataDirUnread, explain.CatalogUnreadable:
		return problem.ExitDataDir
	case explain.ClusterRefused:
		return problem.ExitDataDir
	case explain.ClusterSecret, explain.Certificates, explain.CertsForgotten, explain.ClusterTooOld:
		return problem.ExitConfig
	case explain.WriteFailed:
		return problem.ExitWrite
	case explain.DiskFull:
		return problem.ExitFull
	case explain.ReadOnlyDisk:
		return problem.ExitReadOnly
	case explain.DataDirLost:
		return problem.ExitLost
	case explain.NodeRemoved:
		return problem.ExitRemoved
	}
	return problem.ExitError
}
