// Package peer connects a node with the other nodes of its cluster: joining, handshakes, questions, gossip, and
// noticing that one is gone.
//
// It knows nothing of streams. The parts above it answer questions with Handle, and serve connections with Peers.Offer.
package peer
