package main

import (
	"context"
	"fmt"

	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// listConsumers returns all consumers, and the names of the partitions that did not answer.
func listConsumers(ctx context.Context, s adminv1.ConsumerServiceClient, separate bool) (all []*adminv1.Consumer, unanswered []string, err error) {
	known := make(map[string]bool)
	for token := ""; ; {
		page, err := s.ListConsumers(ctx, &adminv1.ListConsumersRequest{PageSize: 1000, PageToken: token, Separate: separate})
		if err != nil {
			return nil, nil, err
		}
		all = append(all, page.Consumers...)
		for _, u := range page.Unanswered {
			for _, partition := range u.Partitions {
				if name := fmt.Sprintf("%s/%d", u.Stream, partition); !known[name] {
					known[name], unanswered = true, append(unanswered, name)
				}
			}
		}
		if token = page.NextPageToken; token == "" {
			return all, unanswered, nil
		}
	}
}

// confirmedStreams returns the streams that the user may see, as a majority confirms them. partial says that the cluster has more.
func confirmedStreams(ctx context.Context, s adminv1.StreamServiceClient) (all []*adminv1.Stream, partial bool, err error) {
	for token := ""; ; {
		page, err := s.ListStreams(ctx, &adminv1.ListStreamsRequest{PageSize: 1000, PageToken: token, Confirmed: true})
		if err != nil {
			return nil, false, err
		}
		all = append(all, page.Streams...)
		if token = page.NextPageToken; token == "" {
			return all, page.Partial, nil
		}
	}
}

// withPartitions asks for the state of st's partitions, which answers to changes do not have.
func withPartitions(ctx context.Context, s adminv1.StreamServiceClient, st *adminv1.Stream) *adminv1.Stream {
	got, err := s.GetStream(ctx, &adminv1.GetStreamRequest{Id: st.Id})
	if err != nil {
		return st // the change is made all the same
	}
	return got.Stream
}
