package streamops

import (
	"reflect"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

func TestAdminJSON(t *testing.T) {
	at := time.Date(2026, 11, 22, 10, 0, 0, 123456789, time.UTC)
	got := AdminJSON(&adminv1.Stream{Name: "n", Id: 7, Subjects: []string{"n", "n.>"}, Replicas: 3, CreateTime: timestamppb.New(at), DeleteTime: timestamppb.New(at),
		PurgeTime: timestamppb.New(at.Add(time.Hour)), DeletedBytes: 12, Retention: &adminv1.Retention{MaxAge: durationpb.New(time.Hour), MaxBytes: 5, MaxRecords: 6},
		PartitionStates: []*adminv1.Partition{{Number: 0, Leader: 1, Epoch: 2, StartOffset: 3, HighWatermark: 10, Bytes: 11, RecordsExact: true}}})
	short := at.Truncate(time.Millisecond)
	later := short.Add(time.Hour)
	want := StreamJSON{Name: "n", ID: 7, Subjects: []string{"n", "n.>"}, Created: at, Replicas: 3, MaxAge: 3600, MaxBytes: 5, MaxRecords: 6, Deleted: true,
		DeletedAt: &short, PurgeAt: &later, Records: 7, Bytes: 12, Partitions: []PartitionJSON{{Number: 0, First: 3, Next: 10, Bytes: 11, Leader: 1, Epoch: 2}}}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got  %+v\nwant %+v", got, want)
	}
}
