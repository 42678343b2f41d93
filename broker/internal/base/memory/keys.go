package memory

// SubjectCeiling is how many bytes of the budget Index may be in use before the KV buckets of NATS clients refuse new
// keys. It is below the most that one subject index can get, because a bucket whose index does not fit cannot be read.
func (m *Memory) SubjectCeiling() int64 { return m.Index.Largest() / 8 * 7 }

// Subjects is how many bytes count against SubjectCeiling.
func (m *Memory) Subjects() int64 { return max(m.Index.Used(), m.BucketSubjects.Load()) }
