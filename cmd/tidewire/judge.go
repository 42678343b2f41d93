package main

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidewire/tidewire/internal/diagnose"
	"github.com/tidewire/tidewire/internal/explain"
	"github.com/tidewire/tidewire/internal/problem"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// question is a call of the service that judges the cluster. It also returns the findings of its answer.
type question[Answer any] func(context.Context, adminv1.FindingServiceClient) (Answer, []*adminv1.Finding, error)

func examining(r *adminv1.ExamineRequest) question[*adminv1.ExamineResponse] {
	const answerBytes = 256 << 20 // the answer has no pages
	return func(ctx context.Context, s adminv1.FindingServiceClient) (*adminv1.ExamineResponse, []*adminv1.Finding, error) {
		got, err := s.Examine(ctx, r, grpc.MaxCallRecvMsgSize(answerBytes))
		return got, got.GetReport().GetFindings(), err
	}
}

// judged asks at one of the addresses that the user gave. Unlike other commands it asks the admin API first, because a node whose disk hangs
// refuses clients.
func judged[Answer any](ctx context.Context, cn *connection, ask question[Answer]) (none Answer, from string, err error) {
	if err := cn.checkFlags(); err != nil {
		return none, "", err
	}
	cn.remind()
	answer, from, err := judgedAt(ctx, cn, hostPorts(cn.address()), ask)
	if err != nil {
		return none, "", cn.notJudged(ctx, err)
	}
	return answer, from, nil
}

// wrongRequest reports whether a node has answered that the request is wrong.
func wrongRequest(err error) bool {
	return status.Code(err) == codes.NotFound || status.Code(err) == codes.InvalidArgument
}

// notJudged says why no node has answered.
func (cn *connection) notJudged(ctx context.Context, err error) error {
	failed := adminProblem(explain.NodeRequest, "the state of the cluster is not known", err)
	if p, ok := errors.AsType[*problem.Error](failed); ok && wrongRequest(err) {
		p.What, p.Todo, _ = strings.Cut(p.Err.Error(), "\n")
		if p.Err = nil; status.Code(err) == codes.InvalidArgument {
			p.Code = problem.ExitUsage
		}
		if p.ID == explain.BadRequest {
			p.Todo = "`tidewire cluster status` shows the nodes"
		}
		return p
	}
	cl, unconnected := cn.connect(ctx) // says better what is wrong with a connection
	if unconnected == nil {
		_ = cl.Close()
	} else if p, ok := errors.AsType[*problem.Error](unconnected); ok && !errors.Is(p, errAdminPort) {
		if p.ID == explain.NotConnected && p.Todo == "" && unreached(p.Err) {
			p.Todo = "start the node, or correct the address. If the node is part of a cluster, ask another one with --server"
		}
		return p
	}
	if p, ok := errors.AsType[*problem.Error](failed); ok && status.Code(err) == codes.Unimplemented {
		p.Todo = "the node runs an older version: use `tidewire cluster status --wait 10m` and `tidewire consumer ls`, or ask another node with --server"
	}
	return failed
}

// unreached reports whether nothing has answered at an address.
func unreached(err error) bool {
	id, _ := causeID(err)
	return id == explain.Refused || id == explain.Unreachable || id == explain.Timeout
}

// judgedAt asks at the first address that answers. A node without a majority knows less, so its answer counts only if no other node has one.
// The error is that of the first address.
func judgedAt[Answer any](ctx context.Context, cn *connection, addresses []string, ask question[Answer]) (best Answer, from string, first error) {
	for i, address := range addresses {
		patience := cn.timeout
		if i+1 < len(addresses) || from != "" {
			patience /= 5 // another node can answer instead of one that hangs
		}
		var answer Answer
		var found []*adminv1.Finding
		each, cancel := cn.request(ctx)
		late := time.AfterFunc(patience, cancel)
		err := cn.askAdminAt(each, []string{address}, func(ctx context.Context, conn *grpc.ClientConn) (err error) {
			if err = cn.sameCluster(ctx, conn); err == nil {
				late.Stop()
				answer, found, err = ask(ctx, adminv1.NewFindingServiceClient(conn))
			}
			return err
		})
		if !late.Stop() && status.Code(err) == codes.Canceled {
			err = status.FromContextError(context.DeadlineExceeded).Err()
		}
		cancel()
		switch {
		case err == nil && !slices.ContainsFunc(found, func(f *adminv1.Finding) bool { return f.Kind == "no-quorum" }):
			return answer, address, nil
		case err == nil && from == "":
			best, from = answer, address
		case first == nil || wrongRequest(err):
			first = err
		}
	}
	if from != "" {
		return best, from, nil
	}
	return best, "", first
}

// outageTime is how long a command that has failed waits to learn why. A node waits up to three seconds for others that hang.
const outageTime = 4 * time.Second

// outage says which streams take no publishes, and why; nil if there are none, or if no node says so.
func (cn *connection) outage() error {
	ctx, cancel := context.WithTimeout(context.Background(), min(outageTime, 2*cn.timeout))
	defer cancel()
	got, _, _ := judgedAt(ctx, cn, hostPorts(cn.address()), examining(new(adminv1.ExamineRequest)))
	for _, f := range got.GetReport().GetFindings() {
		if len(f.Streams) > 0 {
			return &troubleError{"partitions", f.What + " " + f.Why}
		}
	}
	return nil
}

// sighting is the state of the cluster with what is wrong with it, from one node.
type sighting struct {
	*diagnose.Snapshot // only what the admin API shows, so nothing judges from it
	report             *diagnose.Report
	from               string // the address of the node
}

var examiningAll = examining(&adminv1.ExamineRequest{WithState: true})

func sightingOf(got *adminv1.ExamineResponse, from string, err error) (*sighting, error) {
	if err != nil {
		return nil, err
	}
	return &sighting{diagnose.NewSnapshot(got.State), diagnose.ReportOf(got.Report), from}, nil
}
