package wire

// PartKeyHeader is the header of a part of a dead letter that has a key of its own. Its value is the key of the record that the part comes from.
// An erasure of that key removes the part too.
const PartKeyHeader = "Tidewire-Part-Key"
