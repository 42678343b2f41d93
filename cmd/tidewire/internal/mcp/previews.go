package mcp

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/fieldmaskpb"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/applyplan"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/catalog/impact"
	"github.com/tidewire/tidewire/internal/catalog/streamsettings"
	"github.com/tidewire/tidewire/internal/config"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/problem"
	"github.com/tidewire/tidewire/internal/text/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

const (
	thenConfirm = " It changes nothing until confirm_change."
	unchanged   = "nothing was changed" // the message of a failed preview, also when confirm_change repeats the preview
)

// streamLimits is the allow list of the settings of a stream, by their keys in streamsettings.All.
var streamLimits = []param{
	{name: "max_age", doc: "How long the stream keeps records: 36h, 7d, or none for ever."},
	{name: "max_bytes", doc: "How much each partition keeps: 10GiB, or none for all."},
	{name: "max_records", doc: "How many records each partition keeps: 1000000, or none for all."},
	{name: "max_record_bytes", doc: "The largest record that clients may publish, at most 16MiB."},
	{name: "max_publish_rate", doc: "The bytes a second that clients may publish: 10MiB, or none for no limit."},
}

// changingTools returns the tools that change the cluster. Each change takes two calls: a preview_ tool says what it
// would do, and confirm_change makes it. The plan functions below make the previews; see planner.
func changingTools() []*tool {
	return []*tool{
		{
			name:   "preview_quota",
			doc:    "Preview new limits for a client or a role. The limits that you leave out stay. For `tidewire quota set`." + thenConfirm,
			params: append([]param{{name: "who", required: true, doc: "The client or role."}}, quotaLimits()...),
			run:    previewTool(planQuota),
		},
		{
			name:   "preview_stream_limits",
			doc:    "Preview higher limits for a stream. A lower limit is refused. For `tidewire stream edit`." + thenConfirm,
			params: append([]param{{name: "name", required: true, doc: "The stream."}}, streamLimits...),
			run:    previewTool(planStreamLimits),
		},
		{
			name: "preview_undelete",
			doc:  "Preview bringing back a deleted stream with its records. For `tidewire stream undelete`." + thenConfirm,
			params: []param{
				{
					name:     "id",
					required: true,
					kind:     aNumber,
					least:    1,
					most:     mostNumber,
					doc:      "The id that streams shows with deleted.",
				},
			},
			run: previewTool(planUndelete),
		},
		{
			name: "preview_consumer",
			doc:  "Preview pausing or resuming a consumer. For `tidewire consumer pause` and `resume`." + thenConfirm,
			params: []param{
				{name: "name", required: true, doc: "The consumer."},
				{name: "action", required: true, oneOf: []string{"pause", "resume"}, doc: "What to do."},
				{name: "for", doc: "How long the pause lasts: 30m, 2h. A pause needs it."},
				{name: "stream", doc: "A stream that the consumer reads, if several have its name."},
			},
			run: previewTool(planConsumer),
		},
		{
			name: "preview_cluster",
			doc: "Preview draining or undraining a node, or a new mode of the autopilot. Give one argument. " +
				"For `tidewire cluster drain`, `undrain` and `tidewire autopilot`." + thenConfirm,
			params: []param{
				{
					name:  "drain",
					kind:  aNumber,
					least: 1,
					most:  mostNumber,
					doc:   "The node that passes its leaderships to others.",
				},
				{
					name:  "undrain",
					kind:  aNumber,
					least: 1,
					most:  mostNumber,
					doc:   "The node whose drain or probation ends.",
				},
				{name: "autopilot", oneOf: []string{"off", "advise", "on"}, doc: "The new mode."},
			},
			run: previewTool(planCluster),
		},
		{
			name:    "confirm_change",
			changes: true,
			doc: "Make the change of a preview, after the user has agreed to it. It fails if what the preview showed has changed. " +
				"A preview is valid once, for 10 minutes.",
			params: []param{
				{name: "preview_id", required: true, doc: "From the preview."},
				{
					name:     "command",
					required: true,
					doc:      "The command of the preview, unchanged, so that the user sees what this call does.",
				},
			},
			run: confirm,
		},
	}
}

func quotaLimits() (all []param) {
	for l := range auth.Limit(len(auth.Amounts{})) {
		doc := "A number such as 100"
		if applyplan.CountsBytes(l) {
			doc = "A size such as 10MiB"
		}
		if applyplan.IsRate(l) {
			doc += ", per second"
		}
		all = append(all, param{name: l.String(), doc: doc + ", or none."})
	}
	return all
}

func planQuota(ctx context.Context, cn *cli.Connection, in arguments) (*preview, error) {
	who := in.text("who")
	anyQuota := auth.Quota{Who: who, Limits: auth.Amounts{1}} // only to validate the name
	if err := anyQuota.Check(); err != nil {
		return nil, badArguments("%w", err)
	}
	var got *adminv1.ListQuotasResponse
	err := cn.AdminCall(ctx, explain.AccessRequest, unchanged,
		func(ctx context.Context, conn *grpc.ClientConn) (err error) {
			// A user who may not list the ACLs does not see the quotas of others, so the preview would wrongly show none.
			_, err = adminv1.NewAccessServiceClient(conn).ListRules(ctx, new(adminv1.ListRulesRequest))
			if err == nil {
				got, err = adminv1.NewQuotaServiceClient(conn).ListQuotas(ctx, &adminv1.ListQuotasRequest{Who: who})
			}
			return err
		})
	if err != nil {
		return nil, err
	}
	p := &preview{About: "the quota of " + who, line: line{command: "quota set", operands: in["who"]}}
	for i, before := range applyplan.Amounts(cli.QuotaOf(got.Quotas, who).GetLimits()) {
		l := auth.Limit(i)
		after := before
		if name := l.String(); in.has(name) {
			after, err = applyplan.ParseLimit(l, in.text(name))
			if err != nil {
				return nil, badArguments("%s: %w", name, err)
			}
			p.line.flags = append(p.line.flags, flag(name, applyplan.LimitText(l, after)))
		} else if before == 0 {
			continue
		}
		p.Changes = append(p.Changes, change{
			Field:  l.String(),
			Before: applyplan.LimitText(l, before),
			After:  applyplan.LimitText(l, after),
		})
		if after != 0 && (before == 0 || after < before) {
			p.Consequences = append(p.Consequences, lowerQuota(l))
		}
	}
	if len(p.line.flags) == 0 {
		return nil, badArguments("give at least one limit")
	}
	for _, q := range got.Quotas {
		if q.Who != who {
			p.Consequences = append(p.Consequences, "The quota of the role "+q.Who+" applies too.")
		}
	}
	if !got.Enforced {
		p.Consequences = append(p.Consequences, "The node has no certificates, so it does not enforce quotas.")
	}
	return p, nil
}

// lowerQuota says what a new or lower limit can do.
func lowerQuota(l auth.Limit) string {
	switch l {
	case auth.PublishBytes, auth.PublishRecords:
		return "Publishers above " + l.String() + " are throttled, and their publishes can time out."
	case auth.ReadBytes, auth.ReadRecords:
		return "Readers above " + l.String() + " are throttled. If they fall too far behind, retention deletes records that they have not read."
	case auth.StoredBytes:
		return "At stored_bytes, every publish to the streams of this client or role fails. The quota deletes nothing."
	}
	return "At the limit, new " + l.String() + " are refused. Those that exist stay."
}

func planStreamLimits(ctx context.Context, cn *cli.Connection, in arguments) (p *preview, err error) {
	err = cn.Admin(ctx, unchanged, func(ctx context.Context, s adminv1.StreamServiceClient) error {
		got, err := s.GetStream(ctx, &adminv1.GetStreamRequest{Name: in.text("name")})
		if err != nil {
			return err
		}
		now := got.Stream
		next := proto.CloneOf(got.Stream)
		mask := new(fieldmaskpb.FieldMask)
		p = &preview{
			About:      streamAbout(now),
			streamETag: now.Etag,
			line:       line{command: "stream edit", operands: []string{now.Name}},
		}
		for _, setting := range streamsettings.All {
			if !in.has(setting.Key) {
				continue
			}
			if err := applyplan.SetSetting(next, setting, in.text(setting.Key)); err != nil {
				return badArguments("%s: %w", setting.Key, err)
			}
			after := applyplan.SettingText(next, setting)
			p.Changes = append(p.Changes, change{
				Field:  setting.Key,
				Before: applyplan.SettingText(now, setting),
				After:  after,
			})
			if setting.Get(next) == 0 {
				after = "0" // not every flag takes none
			}
			p.line.flags = append(p.line.flags, flag(setting.Flag(), after))
			mask.Paths = append(mask.Paths, setting.Mask())
		}
		switch {
		case len(mask.Paths) == 0:
			return badArguments("give at least one limit")
		case impact.Lowers(mask, now.Retention, next.Retention):
			return refusedError("a lower limit deletes records, now or later")
		case wire.RecordLimit(next.MaxRecordBytes).Bytes() < wire.RecordLimit(now.MaxRecordBytes).Bytes():
			return refusedError("a lower max_record_bytes makes publishes fail")
		case next.MaxPublishRate != 0 && (now.MaxPublishRate == 0 || next.MaxPublishRate < now.MaxPublishRate):
			return refusedError("a lower max_publish_rate can make publishes time out")
		}
		p.Consequences = []string{"The stream can take more disk space. Once it has, only deleting records frees that space."}
		_, err = s.UpdateStream(ctx, &adminv1.UpdateStreamRequest{Stream: next, UpdateMask: mask, ValidateOnly: true})
		return err
	})
	return p, err
}

func streamAbout(st *adminv1.Stream) string { return fmt.Sprintf("stream %s (id %d)", st.Name, st.Id) }

func refusedError(why string) error {
	return &problem.Error{ID: explain.ChangeRefused, What: "this change is not allowed through mcp", Err: errors.New(why)}
}

func planUndelete(ctx context.Context, cn *cli.Connection, in arguments) (p *preview, err error) {
	err = cn.Admin(ctx, unchanged, func(ctx context.Context, s adminv1.StreamServiceClient) error {
		got, err := s.GetStream(ctx, &adminv1.GetStreamRequest{Id: in.number("id")})
		if err != nil {
			return err
		}
		st := got.Stream
		if st.DeleteTime == nil {
			return &problem.Error{
				ID:   explain.NotDeleted,
				What: unchanged,
				Err:  fmt.Errorf("stream %s is not deleted", st.Name),
				Todo: "nothing: the stream exists",
			}
		}
		p = &preview{
			About:        streamAbout(st),
			streamETag:   st.Etag,
			line:         line{command: "stream undelete", flags: in.flags("id")},
			Changes:      []change{{"deleted_at", st.DeleteTime.AsTime().Format(time.RFC3339Nano), "none"}},
			Consequences: []string{"It captures " + prose.SomeNames(st.Subjects) + " again, and its records can be read. Its retention applies as before."},
		}
		_, err = s.UndeleteStream(ctx, &adminv1.UndeleteStreamRequest{Id: st.Id, ValidateOnly: true})
		return err
	})
	return p, err
}

func planConsumer(ctx context.Context, cn *cli.Connection, in arguments) (*preview, error) {
	name := in.text("name")
	pause := in.text("action") == "pause"
	p := &preview{line: line{command: "consumer resume", flags: in.flags("stream"), operands: in["name"]}}
	after := "no"
	if pause != in.has("for") {
		return nil, badArguments("pause needs for, and resume has none")
	}
	if pause {
		d, err := config.ParseDuration(in.text("for"))
		if err != nil || d <= 0 {
			return nil, badArguments("for is not a duration above 0, such as 30m")
		}
		p.line = line{command: "consumer pause", flags: in.flags("for", "stream"), operands: in["name"]}
		after = "for " + config.DurationText(d)
		p.Consequences = []string{"Its members get no records, so its lag grows. Retention continues, and can delete records that it has not processed."}
	}
	c, err := cn.Consumer(ctx, unchanged, name)
	if err != nil {
		return nil, err
	}
	all := c.SameName
	if len(all) == 0 {
		all = []*adminv1.Consumer{c}
	}
	if in.has("stream") {
		all = slices.DeleteFunc(all, func(c *adminv1.Consumer) bool {
			return !slices.Contains(c.Streams, in.text("stream"))
		})
	}
	if len(all) != 1 {
		return nil, badArguments("%d consumers fit: give a stream that only one with this name reads", len(all))
	}
	c = all[0]
	before := "no"
	if until := c.PausedUntil.AsTime(); until.UnixMilli() >= wire.PausedUntilResumed {
		before = "until it is resumed"
	} else if c.PausedUntil != nil {
		before = "until " + until.Format(time.RFC3339)
	}
	p.About = fmt.Sprintf("consumer %s (id %d)", name, c.Id)
	p.Changes = []change{{"paused", before, after}}
	p.Consequences = append(p.Consequences, fmt.Sprintf("It has %s, and a lag of %s.",
		prose.Plural(len(c.Members), "member"),
		prose.AtMost(c.Lag.GetAtMost(), prose.Plural(c.Lag.GetRecords(), "record"))))
	return p, nil
}

func planCluster(ctx context.Context, cn *cli.Connection, in arguments) (p *preview, err error) {
	if len(in) != 1 {
		return nil, badArguments("give one of drain, undrain and autopilot")
	}
	err = cn.AdminCall(ctx, explain.NodeRequest, unchanged, func(ctx context.Context, conn *grpc.ClientConn) (err error) {
		if in.has("autopilot") {
			p, err = planAutopilot(ctx, adminv1.NewAutopilotServiceClient(conn), in.text("autopilot"))
		} else {
			p, err = planDrain(ctx, adminv1.NewClusterServiceClient(conn),
				cmp.Or(in.number("drain"), in.number("undrain")), in.has("drain"))
		}
		return err
	})
	return p, err
}

func planAutopilot(ctx context.Context, s adminv1.AutopilotServiceClient, mode string) (*preview, error) {
	got, err := s.GetAutopilot(ctx, new(adminv1.GetAutopilotRequest))
	if err != nil {
		return nil, err
	}
	p := &preview{
		About:   "the autopilot",
		line:    line{command: "autopilot", operands: []string{mode}},
		Changes: []change{{"mode", got.Mode, mode}},
	}
	switch mode {
	case "off":
		p.Consequences = []string{"It cancels the moves that it has begun, lifts its rate limits, and gives no more advice."}
	case "advise":
		p.Consequences = []string{"It only says what it would do. Moves that it has begun continue. It lifts its rate limits."}
	default:
		p.Consequences = []string{"It acts by itself from then on, without further previews. It deletes no records."}
	}
	for _, step := range got.Steps {
		p.Consequences = append(p.Consequences, "Now ("+step.Status+"): "+step.Reason+" "+step.Change)
	}
	return p, nil
}

func planDrain(ctx context.Context, s adminv1.ClusterServiceClient, id uint64, drain bool) (*preview, error) {
	number := strconv.FormatUint(id, 10)
	p := &preview{About: "node " + number, line: line{command: "cluster undrain", operands: []string{number}}}
	if drain {
		got, err := s.DrainNode(ctx, &adminv1.DrainNodeRequest{Node: id, ValidateOnly: true})
		if err != nil {
			return nil, err
		}
		p.line.command = "cluster drain"
		p.line.flags = []string{"--no-wait"}
		p.Consequences = []string{"It passes " + prose.Plural(got.Work.GetLeaderships(), "leadership") +
			" to other nodes, and gets no new replicas until undrain."}
		if len(got.OnlyHere) > 0 {
			p.Consequences = append(p.Consequences,
				"While it is stopped, nobody can use these streams: "+prose.SomeNames(got.OnlyHere)+".")
		}
	} else {
		if _, err := s.UndrainNode(ctx, &adminv1.UndrainNodeRequest{Node: id, ValidateOnly: true}); err != nil {
			return nil, err
		}
		p.Consequences = []string{"It takes back its leaderships, and gets new replicas again. If it is sick, it gets a new probation."}
	}
	got, err := s.GetCluster(ctx, new(adminv1.GetClusterRequest))
	for _, n := range got.GetCluster().GetNodes() {
		if n.Id != id {
			// confirm compares About, so the preview becomes stale if another node is drained meanwhile.
			if drain && n.Drained {
				p.About += fmt.Sprintf(", while node %d is drained", n.Id)
			}
			continue
		}
		p.Changes = []change{{"drained", strconv.FormatBool(n.Drained), strconv.FormatBool(drain)}}
		if !drain && n.Probation != nil {
			p.Changes = append(p.Changes, change{Field: "probation", Before: n.Probation.Cause, After: "none"})
		}
	}
	return p, err
}
