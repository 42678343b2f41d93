package wire

// PartKeyHeader is a header of dead letters that are split into parts. A part with a key of its own has the key of the
// original record in this header, so that an erasure of that key removes the part too.
const PartKeyHeader = "Tidewire-Part-Key"
