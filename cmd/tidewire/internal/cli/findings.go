package cli

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/mattn/go-runewidth"
	"github.com/spf13/cobra"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidewire/tidewire/internal/diagnose"
	"github.com/tidewire/tidewire/internal/text/errorinfo"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/problem"
	"github.com/tidewire/tidewire/internal/text/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// Question is a call of the FindingService, which diagnoses the cluster. It returns the answer, and the findings in
// it.
type Question[Answer any] func(context.Context, adminv1.FindingServiceClient) (Answer, []*adminv1.Finding, error)

// Examining returns the Question that calls Examine with r.
func Examining(r *adminv1.ExamineRequest) Question[*adminv1.ExamineResponse] {
	const answerBytes = 256 << 20 // the answer has no pages
	return func(ctx context.Context, s adminv1.FindingServiceClient) (*adminv1.ExamineResponse, []*adminv1.Finding, error) {
		got, err := s.Examine(ctx, r, grpc.MaxCallRecvMsgSize(answerBytes))
		return got, got.GetReport().GetFindings(), err
	}
}

// Diagnose asks a Question at the addresses that the user gave, and returns the answer and the address that it came
// from. Unlike other commands it calls the admin API without connecting as a client first, because a node whose
// disk hangs refuses clients.
func Diagnose[Answer any](
	ctx context.Context, cn *Connection, ask Question[Answer],
) (answer Answer, from string, err error) {
	if err := cn.CheckFlags(); err != nil {
		return answer, "", err
	}
	cn.Remind()
	waiting, cancel := cn.Request(ctx)
	defer cancel()
	err = cn.whileTransient(waiting, func() (err error) {
		answer, from, err = DiagnoseAt(ctx, cn, HostPorts(cn.Address()), ask)
		if err != nil {
			err = cn.diagnosisProblem(ctx, err)
		}
		return err
	})
	return answer, from, err
}

// wrongRequest reports whether a node has answered that the request is wrong.
func wrongRequest(err error) bool {
	return status.Code(err) == codes.NotFound || status.Code(err) == codes.InvalidArgument
}

// diagnosisProblem converts the error of DiagnoseAt to one for the user.
func (cn *Connection) diagnosisProblem(ctx context.Context, err error) error {
	failed := AdminProblem(explain.NodeRequest, "the state of the cluster is not known", err)
	if p, ok := errors.AsType[*problem.Error](failed); ok && wrongRequest(err) {
		info := errorinfo.Decode(err)
		p.What = info.What
		p.Todo = info.Todo
		p.Err = nil
		if status.Code(err) == codes.InvalidArgument {
			p.Code = problem.ExitUsage
		}
		if p.ID == explain.BadRequest {
			p.Todo = "`tidewire cluster status` shows the nodes"
		}
		return p
	}
	// Connect as a client too, because its errors explain a bad connection better than those of gRPC.
	cl, connectErr := cn.connectOnce(ctx)
	if connectErr == nil {
		_ = cl.Close()
	} else if p, ok := errors.AsType[*problem.Error](connectErr); ok && !errors.Is(p, errAdminPort) {
		if p.ID == explain.NotConnected && p.Todo == "" && unreached(p.Err) {
			p.Todo = "start the node, or correct the address. If the node is part of a cluster, " +
				"ask another one with --server"
		}
		return p
	}
	return failed
}

// unreached reports whether nothing has answered at an address.
func unreached(err error) bool {
	id, _ := causeID(err)
	return id == explain.Refused || id == explain.Unreachable || id == explain.Timeout
}

// DiagnoseAt asks at the first address that answers. A node without a majority knows less, so its answer counts only if
// no other node has one. If none answers, the error is that of the first address, unless a node has said that the
// request is wrong.
func DiagnoseAt[Answer any](
	ctx context.Context, cn *Connection, addresses []string, ask Question[Answer],
) (best Answer, from string, firstErr error) {
	for i, address := range addresses {
		connectTimeout := cn.Timeout
		if i+1 < len(addresses) || from != "" {
			connectTimeout /= 5 // another node can answer instead of one that hangs
		}
		var answer Answer
		var found []*adminv1.Finding
		callCtx, cancel := cn.Request(ctx)
		connectTimer := time.AfterFunc(connectTimeout, cancel)
		err := cn.AskAdminAt(callCtx, []string{address}, func(ctx context.Context, conn *grpc.ClientConn) (err error) {
			err = cn.sameCluster(ctx, conn)
			if err == nil {
				connectTimer.Stop()
				answer, found, err = ask(ctx, adminv1.NewFindingServiceClient(conn))
			}
			return err
		})
		stoppedOrFired := !connectTimer.Stop()
		if stoppedOrFired && status.Code(err) == codes.Canceled {
			err = status.FromContextError(context.DeadlineExceeded).Err()
		}
		cancel()
		noQuorum := slices.ContainsFunc(found, func(f *adminv1.Finding) bool { return f.Kind == "no-quorum" })
		switch {
		case err == nil && !noQuorum:
			return answer, address, nil
		case err == nil && from == "":
			best = answer
			from = address
		case firstErr == nil || wrongRequest(err):
			firstErr = err
		}
	}
	if from != "" {
		return best, from, nil
	}
	return best, "", firstErr
}

// outageTime is how long a command that has failed waits to learn why. A node waits up to three seconds for others that
// hang.
const outageTime = 4 * time.Second

// outage says which streams take no publishes, and why; nil if there are none, or if no node says so.
func (cn *Connection) outage() error {
	ctx, cancel := context.WithTimeout(context.Background(), min(outageTime, 2*cn.Timeout))
	defer cancel()
	got, _, _ := DiagnoseAt(ctx, cn, HostPorts(cn.Address()), Examining(new(adminv1.ExamineRequest)))
	for _, f := range got.GetReport().GetFindings() {
		if len(f.Streams) > 0 {
			return &troubleError{check: "partitions", reason: f.What + " " + f.Why}
		}
	}
	return nil
}

// ShowVerdict prints whether a node can stop, and the findings. With all, it leaves out none.
func (a *App) ShowVerdict(v *diagnose.Verdict, all bool) {
	if v.OK {
		fmt.Fprintf(a.Out, "node %d can stop\n", v.Node)
	} else {
		fmt.Fprintf(a.Out, "node %d %s\n", v.Node, a.Bad("cannot stop"))
	}
	a.ShowFindings(v.Findings, all)
}

// ConnectionFlags returns the flags with which the user has chosen the cluster, each with its value.
func ConnectionFlags(c *cobra.Command) (flags [][2]string) {
	for _, name := range targetFlags {
		if f := c.Flags().Lookup(name); f.Changed {
			flags = append(flags, [2]string{"--" + name, prose.QuoteArg(f.Value.String())})
		}
	}
	return flags
}

// Unless the output is wide, it has at most this many findings of one kind, and this many notes.
const (
	mostOfKind = 5
	mostNotes  = 3
)

// ShowReport prints a report as text. With all, it leaves out no findings.
func (a *App) ShowReport(r *diagnose.Report, all bool) {
	summary := r.Findings.Summary()
	if len(r.Findings) > 0 && len(r.Findings.Serious()) == 0 { // a note can be the first sign of a trouble
		summary = "no problem or warning, " + prose.Plural(len(r.Findings), "note")
	}
	fmt.Fprintf(a.Out, "%s: %s\n", r.About, summary)
	a.Paragraph("", r.State)
	shown := r.Findings
	if !all {
		shown = shown.WithFewNotes(mostNotes)
	}
	a.ShowFindings(shown, all)
	if more := len(r.Findings) - len(shown); more > 0 {
		fmt.Fprintf(a.Out, "\nand %s; tidewire why with -o wide shows all\n",
			prose.Numbered(more, "more note", "more notes"))
	}
	if len(r.Findings.Serious()) == 0 || all {
		fmt.Fprintln(a.Out)
		label := "checked:"
		for _, check := range r.Checked {
			a.Paragraph(label, check)
			label = " "
		}
	}
}

// ShowFindings prints findings, each after an empty line.
func (a *App) ShowFindings(found diagnose.Findings, all bool) {
	shown := make(map[string]int)
	more := 0
	for i := range found {
		f := &found[i]
		shown[f.Kind]++
		if shown[f.Kind] > mostOfKind && !all {
			more++
			continue
		}
		fmt.Fprintln(a.Out)
		a.Paragraph(f.Level+":", f.What)
		a.Paragraph("  why:", f.Why)
		if i > 0 && len(f.Do) > 0 && found[i-1].Kind == f.Kind && slices.Equal(found[i-1].Do, f.Do) {
			a.Paragraph("  do:", "The same as above.")
			continue
		}
		for _, do := range f.Do {
			a.Paragraph("  do:", do.Text)
			if do.Command != "" { // on one line, so that it can be copied
				fmt.Fprintf(a.Out, "%*s%s\n", LabelWidth+2, "", do.Command)
			}
		}
	}
	if more > 0 {
		fmt.Fprintf(a.Out, "\nand %s of the same kinds; tidewire why -o wide shows all\n",
			prose.Numbered(more, "more finding", "more findings"))
	}
}

// LabelWidth is the column in which the text after a label begins.
const LabelWidth = len("problem: ")

// Paragraph prints text after a label, if there is one. On a terminal it breaks lines between words.
func (a *App) Paragraph(label, text string) {
	if text == "" {
		return
	}
	margin := ""
	if label != "" {
		margin = strings.Repeat(" ", max(LabelWidth, len(label)+1))
	}
	line := label + margin[len(label):]
	if label == diagnose.LevelProblem+":" {
		line = a.Bad(line)
	}
	used := len(margin)
	for i, word := range strings.Fields(text) {
		width := runewidth.StringWidth(word)
		switch {
		case i == 0:
		case a.Width > 0 && used+1+width > a.Width:
			line = line + "\n" + margin
			used = len(margin)
		default:
			line = line + " "
			used++
		}
		line += word
		used += width
	}
	fmt.Fprintln(a.Out, line)
}
