package logv1

// ClusterHeader is the key of the metadata in which any gRPC call may name the id of the cluster that it is meant for. A
// node of another cluster answers UNAVAILABLE. gRPC reconnects unnoticed, and the address may lead elsewhere by then.
const ClusterHeader = "tidewire-cluster"
