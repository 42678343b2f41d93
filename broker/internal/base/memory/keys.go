package memory

// SubjectCeiling is how much of Index may be in use before the KV buckets of NATS clients take no new keys. It is below
// what one index can get, because a bucket whose index does not fit cannot be read.
func (m *Memory) SubjectCeiling() int64 { return m.Index.Largest() / 8 * 7 }

// Subjects is how much of SubjectCeiling is taken.
func (m *Memory) Subjects() int64 { return max(m.Index.Used(), m.BucketSubjects.Load()) }
