package wire

// DelayHeader is the header of a record that queues deliver later. Its value is the delay in milliseconds, in decimal digits. The time begins
// when the node stores the record. Other readers get the record at once.
const DelayHeader = "Tidewire-Delay"
