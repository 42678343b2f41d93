package apply

import (
	"context"
	"crypto/rand"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/fieldmaskpb"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/applyplan"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// makeStep carries out one step of a plan through the admin API. what is the start of its error message.
func makeStep(ctx context.Context, cn *cli.Connection, what string, s *applyplan.Step) error {
	requestID := rand.Text()
	switch {
	case s.Kind == applyplan.KindStream:
		return cn.Admin(ctx, what, func(ctx context.Context, api adminv1.StreamServiceClient) (err error) {
			if s.Action == applyplan.Remove {
				_, err = api.DeleteStream(ctx, &adminv1.DeleteStreamRequest{
					Name:      s.Name,
					Etag:      s.OldStream.Etag,
					RequestId: requestID,
				})
			} else {
				_, err = putStream(ctx, api, s, requestID)
			}
			return err
		})
	case s.Kind == applyplan.KindConsumer && s.Action == applyplan.Remove:
		return removeConsumers(ctx, cn, what, s)
	case s.Kind == applyplan.KindConsumer:
		return putConsumer(ctx, cn, what, s)
	case s.Kind == applyplan.KindRule:
		return cn.Access(ctx, what, func(ctx context.Context, api adminv1.AccessServiceClient) error {
			if s.Action == applyplan.Remove {
				removed, err := api.RemoveRule(ctx, &adminv1.RemoveRuleRequest{RuleId: s.Rule.ID})
				cn.App.PassWarning(removed.GetWarning())
				return err
			}
			rule := &adminv1.Rule{Effect: string(s.Rule.Effect), Who: s.Rule.Who, Subject: s.Rule.Subject, Role: s.Rule.Role}
			for _, right := range s.Rule.Rights {
				rule.Rights = append(rule.Rights, string(right))
			}
			added, err := api.AddRule(ctx, &adminv1.AddRuleRequest{Rule: rule})
			cn.App.PassWarning(added.GetWarning())
			return err
		})
	}
	return cn.Quotas(ctx, what, func(ctx context.Context, api adminv1.QuotaServiceClient) error {
		return cli.PutQuota(ctx, api, s.Quota)
	})
}

func maskOf(s *applyplan.Step) *fieldmaskpb.FieldMask { return &fieldmaskpb.FieldMask{Paths: s.Mask} }

// putStream creates or changes a stream. requestID makes the call safe to repeat. If it is empty, the node only
// validates the change. A change names only the fields that differ, so the stream keeps the settings that a file
// does not describe.
func putStream(
	ctx context.Context, api adminv1.StreamServiceClient, s *applyplan.Step, requestID string,
) (*adminv1.UpdateStreamResponse, error) {
	validateOnly := requestID == ""
	if s.Action == applyplan.Change {
		return api.UpdateStream(ctx, &adminv1.UpdateStreamRequest{
			Stream:         s.Stream,
			UpdateMask:     maskOf(s),
			RemoveSubjects: true,
			ValidateOnly:   validateOnly,
			RequestId:      requestID,
		})
	}
	unsealed := proto.CloneOf(s.Stream)
	unsealed.Sealed = false // only an update can seal a stream
	_, err := api.CreateStream(ctx, &adminv1.CreateStreamRequest{
		Stream:       unsealed,
		ValidateOnly: validateOnly,
		RequestId:    requestID,
	})
	if err == nil && s.Stream.Sealed && !validateOnly {
		_, err = api.UpdateStream(ctx, &adminv1.UpdateStreamRequest{
			Stream:     s.Stream,
			UpdateMask: &fieldmaskpb.FieldMask{Paths: []string{"sealed"}},
			RequestId:  requestID + "-seal",
		})
	}
	return nil, err
}
