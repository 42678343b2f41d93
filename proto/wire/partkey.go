package wire

// PartKeyHeader is a header of dead letters that are split into several records (parts). If a part has another key than
// the original record, this header has the original key. So an erasure of that key removes the part too.
const PartKeyHeader = "Tidewire-Part-Key"
