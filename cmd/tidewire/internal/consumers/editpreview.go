package consumers

import (
	"context"
	"fmt"
	"strings"

	"google.golang.org/grpc"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/catalog/definitions"
	"github.com/tidewire/tidewire/internal/catalog/impact"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// editPreview says what consumer edit changes and skips, as --json prints it.
type editPreview struct {
	Name       string          `json:"name" doc:"name of the consumer"`
	Changes    []settingChange `json:"changes" doc:"the settings that change"`
	Skipped    uint64          `json:"skipped" doc:"unprocessed records that only a removed filter matches; the consumer does not get them"`
	AtMost     bool            `json:"at_most,omitempty" doc:"skipped is an upper limit: the nodes have not counted which records match the filters"`
	Unanswered []string        `json:"unanswered,omitempty" doc:"partitions that do not answer or are deleted; skipped does not count their records"`

	skipped []*adminv1.SkippedRecords
	removed []string // the filters that match subjects which the new ones do not
	added   []string // the filters that match subjects which the old ones do not
	dangers []string
}

type settingChange struct {
	Setting string `json:"setting" doc:"its name, as in a file for apply"`
	From    string `json:"from" doc:"the value before"`
	To      string `json:"to" doc:"the new value"`
}

// previewEdit compares a consumer with an update that has all its settings.
func previewEdit(ctx context.Context, cn *cli.Connection, failed string, old *adminv1.Consumer,
	update *adminv1.UpdateConsumerRequest) (*editPreview, error) {
	has := settingsOf(old)
	next := update.Settings
	p := &editPreview{
		Name:    old.Name,
		Changes: []settingChange{},
		removed: definitions.Uncovered(has.Filters, next.Filters),
		added:   definitions.Uncovered(next.Filters, has.Filters),
		dangers: impact.ConsumerDangers(old, next),
	}
	p.note("filter", strings.Join(has.Filters, " "), strings.Join(next.Filters, " "))
	for _, s := range settings {
		p.note(s.path(), s.text(has), s.text(next))
	}
	if has.DeadLetter != "" && (has.DeadLetter != next.DeadLetter || len(p.removed) > 0) {
		p.dangers = append(p.dangers, "A redrive finds only the dead letters that match the new filters and dead_letter. "+
			"Redrive the others in "+has.DeadLetter+" first.")
	}
	if len(p.removed) == 0 {
		return p, nil
	}
	var got *adminv1.CheckConsumerFiltersResponse
	request := &adminv1.CheckConsumerFiltersRequest{Consumer: update.Consumer, Stream: update.Stream, Filters: next.Filters}
	err := cn.AdminCall(ctx, explain.ConsumerRequest, failed, func(ctx context.Context, conn *grpc.ClientConn) (err error) {
		got, err = adminv1.NewConsumerAdminServiceClient(conn).CheckConsumerFilters(ctx, request)
		return err
	})
	p.skipped = got.GetSkipped()
	p.Unanswered = partitionNames(got.GetUnanswered())
	for _, s := range p.skipped {
		p.Skipped += s.Records
		p.AtMost = p.AtMost || s.AtMost
	}
	return p, err
}

// note records a setting if its value changes.
func (p *editPreview) note(setting, from, to string) {
	if from != to {
		p.Changes = append(p.Changes, settingChange{Setting: setting, From: from, To: to})
	}
}

// risky reports whether the user has to confirm the change. Records of a removed filter may arrive after the count.
func (p *editPreview) risky() bool { return len(p.removed)+len(p.dangers) > 0 }

func (p *editPreview) changesText() string {
	if len(p.Changes) == 0 {
		return "consumer " + p.Name + " already has these settings\n"
	}
	text := "consumer " + p.Name + "\n"
	for _, c := range p.Changes {
		text += fmt.Sprintf("  %s: %s → %s\n", c.Setting, c.From, c.To)
	}
	return text
}

// lossText says which records the consumer does not get after the change.
func (p *editPreview) lossText() string {
	var b strings.Builder
	if len(p.removed) > 0 {
		fmt.Fprintf(&b, "Without %s, it skips %s.\n",
			strings.Join(p.removed, " and "), countText(p.Skipped, p.AtMost, "unprocessed record"))
	}
	for _, s := range p.skipped[:min(len(p.skipped), cli.MostParts)] {
		fmt.Fprintf(&b, "  %s, partition %d: %s\n", s.Stream, s.Partition, countText(s.Records, s.AtMost, "record"))
	}
	if more := len(p.skipped) - cli.MostParts; more > 0 {
		fmt.Fprintf(&b, "  and %s more\n", prose.Plural(more, "partition"))
	}
	if len(p.Unanswered) > 0 {
		fmt.Fprintf(&b, "It may skip more in these partitions, which do not answer or are deleted: %s.\n",
			prose.SomeNames(p.Unanswered))
	}
	if len(p.added) > 0 {
		fmt.Fprintf(&b,
			"It gets %s from its committed offsets on, and from the first record in a stream that is new to it.\n",
			strings.Join(p.added, " and "))
	}
	for _, danger := range p.dangers {
		b.WriteString(danger + "\n")
	}
	return b.String()
}

func countText(n uint64, atMost bool, thing string) string {
	if atMost {
		return "at most " + prose.Plural(n, thing)
	}
	return prose.Plural(n, thing)
}
