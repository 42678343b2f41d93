package streamops

import (
	"cmp"
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/interop/importnames"
	"github.com/tidewire/tidewire/internal/interop/kafkatopic"
	"github.com/tidewire/tidewire/internal/text/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// StreamJSON is a stream as --json prints it.
type StreamJSON struct {
	Name       string          `json:"name" doc:"name of the stream"`
	ID         uint64          `json:"id" doc:"number of the stream; it is never reused"`
	Subjects   []string        `json:"subjects" doc:"subject filters that the stream captures"`
	Created    time.Time       `json:"created" doc:"when the stream was created"`
	Replicas   int             `json:"replicas" doc:"replicas of each partition"`
	MaxAge     float64         `json:"max_age_s,omitempty" doc:"how long the stream keeps records, in seconds"`
	MaxBytes   uint64          `json:"max_bytes,omitempty" doc:"each partition keeps at least this many of its newest bytes"`
	MaxRecords uint64          `json:"max_records,omitempty" doc:"each partition keeps at least this many of its newest records"`
	KeepLatest uint32          `json:"keep_latest,omitempty" doc:"the stream keeps only this many of the newest records of each key"`
	IDWindow   float64         `json:"id_window_s,omitempty" doc:"how long each partition remembers the id of a record at least, in seconds; missing: two minutes"`
	RecordSize uint32          `json:"max_record_bytes,omitempty" doc:"the largest record that clients may publish; missing: 1 MiB"`
	Rate       uint64          `json:"max_publish_rate,omitempty" doc:"bytes a second that all clients together may publish; missing: no limit"`
	AutoRate   uint64          `json:"autopilot_publish_rate,omitempty" doc:"the rate limit that the autopilot has set for the moment; the lower one holds"`
	Kafka      []string        `json:"kafka_settings,omitempty" doc:"topic configs that Kafka clients have asked for, each as NAME=VALUE"`
	NATSName   string          `json:"nats_name,omitempty" doc:"the name by which NATS clients know the stream, if it is another one"`
	PerSubject int64           `json:"max_msgs_per_subject,omitempty" doc:"the stream is not compacted, and a NATS client has limited it to this many of the newest records of each subject"`
	Restoring  bool            `json:"restoring,omitempty" doc:"the stream is being restored from a backup, and takes no new records until that is done; only in stream show"`
	Finished   string          `json:"removes_finished,omitempty" doc:"workqueue or interest: the stream removes the records that one or all of its consumers have acked, and the field records counts them until their segment is deleted"`
	MirrorOf   string          `json:"mirror_of,omitempty" doc:"the stream is a mirror of the stream with its name at this source, and takes no publishes"`
	Standby    bool            `json:"standby,omitempty" doc:"the mirror is a standby stream: it also follows the settings and consumers of its source"`
	Complete   *time.Time      `json:"complete_up_to,omitempty" doc:"the mirror has all that its source had at this time; missing if that is not known"`
	Reported   *time.Time      `json:"mirror_reported_at,omitempty" doc:"when the mirror process has last reported, which it does every 10 seconds"`
	Problem    string          `json:"mirror_problem,omitempty" doc:"why the mirror falls behind, as that process has said"`
	ReadOnly   bool            `json:"read_only,omitempty" doc:"the stream takes no records, because it moves to another cluster"`
	MovesTo    string          `json:"moves_to,omitempty" doc:"that cluster"`
	Sealed     bool            `json:"sealed,omitempty" doc:"the stream takes no more records, and its subjects and limits cannot change"`
	Former     []string        `json:"former_subjects,omitempty" doc:"subject filters that the stream has captured before; it may still have such records"`
	TierAfter  float64         `json:"tier_after_s,omitempty" doc:"records that are older move to object storage, in seconds"`
	TierBytes  uint64          `json:"tier_bytes,omitempty" doc:"each partition has about this many bytes on disk, and older records move to object storage"`
	Archived   uint64          `json:"archived_bytes,omitempty" doc:"size of the records in object storage"`
	Deleted    bool            `json:"deleted,omitempty" doc:"the stream is deleted, and its data are not purged yet"`
	DeletedAt  *time.Time      `json:"deleted_at,omitempty" doc:"when the stream was deleted"`
	PurgeAt    *time.Time      `json:"purge_at,omitempty" doc:"when the node will remove the stream's data"`
	Records    uint64          `json:"records" doc:"records in all partitions; 0 for a deleted stream"`
	AtMost     bool            `json:"records_at_most,omitempty" doc:"records is an upper limit: some may be compacted, erased, expired or lost; missing: it is exact"`
	Bytes      uint64          `json:"bytes" doc:"bytes on disk in all partitions; for a deleted stream, the bytes that its purge will free"`
	Unknown    int             `json:"unknown_partitions,omitempty" doc:"partitions without a leader that answers; records and bytes may lack theirs"`
	Partitions []PartitionJSON `json:"partitions" doc:"partitions of the stream; empty for a deleted stream"`

	Erasing []uint64         `json:"erasing,omitempty" doc:"nodes that still have records that are to be erased; only in stream show"`
	Tiering *adminv1.Tiering `json:"-"`

	KeepsWhenFull bool `json:"-"`

	ErasingSince *time.Time `json:"erasing_since,omitempty" doc:"when the first of these erasures began"`
}

// PartitionJSON is a partition as --json prints it.
type PartitionJSON struct {
	Number        uint32 `json:"number" doc:"number of the partition, from 0"`
	First         uint64 `json:"first_offset" doc:"offset of the oldest record that the partition keeps"`
	Next          uint64 `json:"next_offset" doc:"offset that the next record will get"`
	Bytes         uint64 `json:"bytes" doc:"bytes on disk"`
	Leader        uint64 `json:"leader" doc:"number of the node that leads the partition; 0 if no leader answers: offsets and bytes are then not known, and may be 0"`
	LeaderAddress string `json:"leader_address,omitempty" doc:"address of the leader"`
	Epoch         uint64 `json:"epoch" doc:"epoch of the leader"`
	Skipped       uint64 `json:"skipped_offsets,omitempty" doc:"offsets from first_offset on that recoveries have skipped"`
	AtMost        bool   `json:"records_at_most,omitempty" doc:"the partition may have fewer records than its offsets say"`

	Replicas []ReplicaJSON `json:"replicas,omitempty" doc:"replicas of the partition; only in stream show, and only if the stream has several replicas"`
}

// ReplicaJSON is a replica as --json prints it.
type ReplicaJSON struct {
	Node      uint64 `json:"node" doc:"number of the node"`
	Role      string `json:"role" doc:"leader, voter or learner; empty if the node does not answer"`
	Reachable bool   `json:"reachable" doc:"the leader hears from the replica"`
	Next      uint64 `json:"next_offset" doc:"offset of the first record that the replica lacks"`
	Lag       uint64 `json:"lag" doc:"records that the leader has and the replica lacks"`
}

// ToJSON converts a stream of the Go client. The Set methods add what only the admin API reports.
func ToJSON(st *client.Stream) StreamJSON {
	out := StreamJSON{
		Name:       st.Name,
		ID:         st.ID,
		Subjects:   st.Subjects,
		Created:    st.Created.UTC(),
		Replicas:   st.Replicas,
		MaxAge:     st.MaxAge.Seconds(),
		MaxBytes:   st.MaxBytes,
		MaxRecords: st.MaxRecords,
		Deleted:    st.Deleted,
		RecordSize: uint32(st.MaxRecordBytes),
		Records:    st.Records(),
		Bytes:      st.Bytes(),
		Unknown:    UnknownPartitions(st),
		Partitions: []PartitionJSON{},
	}
	for _, p := range st.Partitions {
		out.Partitions = append(out.Partitions, PartitionJSON{
			Number:        p.Number,
			First:         p.LogStart,
			Next:          p.HighWatermark,
			Bytes:         p.Bytes,
			Leader:        p.Leader,
			LeaderAddress: p.LeaderAddress,
			Epoch:         p.Epoch,
			Skipped:       p.Skipped,
			AtMost:        false,
			Replicas:      nil,
		})
	}
	out.SetExact(nil)
	return out
}

// FromAdmin converts a stream of the admin API to the type of the Go client.
func FromAdmin(s *adminv1.Stream) client.Stream {
	st := client.Stream{
		Name:           s.Name,
		ID:             s.Id,
		Subjects:       s.Subjects,
		Created:        s.CreateTime.AsTime(),
		Replicas:       int(s.Replicas),
		MaxAge:         s.Retention.GetMaxAge().AsDuration(),
		MaxBytes:       s.Retention.GetMaxBytes(),
		MaxRecords:     s.Retention.GetMaxRecords(),
		Deleted:        s.DeleteTime != nil,
		MaxRecordBytes: int(s.MaxRecordBytes),
		Compacted:      s.KeepLatest > 0,
	}
	for _, p := range s.PartitionStates {
		st.Partitions = append(st.Partitions, client.Partition{
			Number:        p.Number,
			Leader:        p.Leader,
			Epoch:         p.Epoch,
			LogStart:      p.StartOffset,
			HighWatermark: p.HighWatermark,
			Bytes:         p.Bytes,
			Skipped:       p.SkippedOffsets,
		})
	}
	return st
}

// AdminJSON converts a stream of the admin API for --json.
func AdminJSON(s *adminv1.Stream) StreamJSON {
	st := FromAdmin(s)
	out := ToJSON(&st)
	out.Sealed = s.Sealed
	out.Former = s.FormerSubjects
	out.SetTiering(s)
	out.SetSettings(s)
	out.SetExact(s)
	if s.DeleteTime != nil {
		out.Bytes = s.DeletedBytes
		out.DeletedAt = prose.TimeOf(s.DeleteTime.AsTime())
		out.PurgeAt = prose.TimeOf(s.PurgeTime.AsTime())
	}
	return out
}

// SetSettings fills in the settings that only the admin API tells. s may be nil.
func (j *StreamJSON) SetSettings(s *adminv1.Stream) {
	j.KeepLatest = s.GetKeepLatest()
	j.KeepsWhenFull = s.GetKeepsWhenFull()
	j.Kafka = s.GetKafkaSettings()
	j.IDWindow = s.GetIdWindow().AsDuration().Seconds()
	j.RecordSize = cmp.Or(s.GetMaxRecordBytes(), j.RecordSize)
	j.Rate = s.GetMaxPublishRate()
	j.AutoRate = s.GetAutopilotPublishRate()
	if name := importnames.NATSName(s.GetName(), s.GetNatsSettings()); name != s.GetName() {
		j.NATSName = name
	}
	j.PerSubject = PerSubject(s)
}

// SetExact fills in which numbers of records are upper limits. Only the admin API tells that one is exact. s may be nil.
func (j *StreamJSON) SetExact(s *adminv1.Stream) {
	states := s.GetPartitionStates()
	j.AtMost = false
	for i := range j.Partitions {
		p := &j.Partitions[i]
		exact := i < len(states) && states[i].RecordsExact
		p.AtMost = !exact && p.Records() > 0
		j.AtMost = j.AtMost || p.AtMost
	}
}

// Records returns the number of records that the offsets of the partition give.
func (p *PartitionJSON) Records() uint64 { return p.Next - p.First - p.Skipped }

// SetRole fills in whether the stream is a mirror, or moves to another cluster. s may be nil.
func (j *StreamJSON) SetRole(s *adminv1.Stream) {
	m := s.GetMirror()
	j.MirrorOf = m.GetSource()
	j.Standby = m.GetStandby()
	j.Problem = m.GetProblem()
	j.ReadOnly = s.GetReadOnly() != nil
	j.MovesTo = s.GetReadOnly().GetMovesTo()
	if t := m.GetCompleteTime(); t != nil {
		j.Complete = prose.TimeOf(t.AsTime())
	}
	if t := m.GetReportTime(); t != nil {
		j.Reported = prose.TimeOf(t.AsTime())
	}
}

// SettingFacts returns a label and a sentence for each setting that is set, except for retention and tiering.
func (j *StreamJSON) SettingFacts() (facts [][]string) {
	if j.NATSName != "" {
		facts = append(facts, []string{"NATS name", strconv.Quote(j.NATSName)})
	}
	if window := time.Duration(j.IDWindow * float64(time.Second)); window > 0 {
		facts = append(facts, []string{"ids", "it remembers ids for " + prose.Duration(window)})
	}
	if j.RecordSize > 0 {
		facts = append(facts, []string{"record size", "it takes records of up to " + prose.ExactSize(uint64(j.RecordSize))})
	}
	if j.Rate > 0 {
		facts = append(facts, []string{"rate limit", "it takes " + prose.ExactSize(j.Rate) + " a second"})
	}
	if j.AutoRate > 0 {
		facts = append(facts, []string{"throttle",
			"the autopilot limits it to " + prose.Size(j.AutoRate) + " a second, so that no disk fills"})
	}
	topic, _ := kafkatopic.Parse(j.Kafka) // a newer node may know more of them
	if lag := topic.CompactionLag(); lag > 0 && j.KeepLatest > 0 {
		facts = append(facts, []string{"compaction", "it compacts only records older than " + prose.Duration(lag)})
	}
	if topic[kafkatopic.DeleteRetention] != "" && j.KeepLatest > 0 {
		facts = append(facts,
			[]string{"tombstones", "it keeps tombstones for at least " + prose.Duration(topic.TombstoneTime())})
	}
	if topic[kafkatopic.TimestampType] == kafkatopic.LogAppendTime {
		facts = append(facts, []string{"timestamps", "Kafka clients get the log append time"})
	}
	return facts
}

// AddDetails asks the node for what the native protocol does not tell, such as the replicas of each partition. It
// leaves st as it is if the node does not answer.
func AddDetails(ctx context.Context, cn *cli.Connection, st *StreamJSON) {
	if got := cn.Stream(ctx, &adminv1.GetStreamRequest{Id: st.ID}); got != nil {
		setDetails(st, got)
	}
}

func setDetails(st *StreamJSON, got *adminv1.Stream) {
	st.Restoring = got.GetRestoring() && got.GetMirror() == nil
	st.Sealed = got.GetSealed()
	st.Former = got.GetFormerSubjects()
	st.Finished = got.GetRemovesFinished()
	st.SetRole(got)
	st.SetTiering(got)
	st.SetSettings(got)
	st.SetExact(got)
	for i, p := range got.GetPartitionStates() {
		if i >= len(st.Partitions) || st.Replicas < 2 {
			break
		}
		for _, r := range p.Replicas {
			st.Partitions[i].Replicas = append(st.Partitions[i].Replicas, ReplicaJSON{
				Node:      r.Node,
				Role:      r.Role,
				Reachable: r.Reachable,
				Next:      r.EndOffset,
				Lag:       r.Lag,
			})
		}
	}
}

// ErasingText says which nodes still have records that are to be erased; "" if there are none.
func (j *StreamJSON) ErasingText() string {
	if len(j.Erasing) == 0 {
		return ""
	}
	nodes := make([]string, len(j.Erasing))
	for i, id := range j.Erasing {
		nodes[i] = strconv.FormatUint(id, 10)
	}
	text := "records on node " + strings.Join(nodes, ", ")
	if j.ErasingSince != nil {
		text += ", since " + j.ErasingSince.Format(time.RFC3339)
	}
	return text
}

// Text returns the number of the node and, in parentheses, any problem of the replica.
func (r *ReplicaJSON) Text() string {
	node := strconv.FormatUint(r.Node, 10)
	switch {
	case r.Role == "":
		return node + " (down)"
	case !r.Reachable:
		return fmt.Sprintf("%s (down, lacks %s)", node, prose.Count(r.Lag))
	case r.Lag > 0:
		return fmt.Sprintf("%s (lacks %s)", node, prose.Count(r.Lag))
	}
	return node
}

// SetTiering fills in which records move to the object store, and how much is there. s may be nil.
func (j *StreamJSON) SetTiering(s *adminv1.Stream) {
	j.Tiering = s.GetTiering()
	j.TierAfter = j.Tiering.GetAfter().AsDuration().Seconds()
	j.TierBytes = j.Tiering.GetLocalBytes()
	j.Archived = 0
	for _, p := range s.GetPartitionStates() {
		j.Archived += p.ArchivedBytes
	}
}

// UnknownPartitions is how many partitions have no leader that answers. Nobody else knows where they end.
func UnknownPartitions(st *client.Stream) (n int) {
	for _, p := range st.Partitions {
		if p.Leader == 0 {
			n++
		}
	}
	return n
}
