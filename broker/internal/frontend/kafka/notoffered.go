package kafka

import (
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// notOffered refuses a request that ApiVersions does not list. The connection ends, as in Kafka. A response with an
// error code would hide the refusal: sarama 1.38 takes any response about ACLs for a success.
func notOffered(key kmsg.Key) error {
	return refused(kerr.UnsupportedVersion,
		"Tidewire does not offer the request %s (%d). %s", key.Name(), key, whyNotOffered(key))
}

// whyNotOffered returns the reason, and what to use instead.
func whyNotOffered(key kmsg.Key) string {
	switch key {
	case kmsg.LeaderAndISR, kmsg.StopReplica, kmsg.UpdateMetadata, kmsg.ControlledShutdown, kmsg.WriteTxnMarkers, kmsg.Vote,
		kmsg.BeginQuorumEpoch, kmsg.EndQuorumEpoch, kmsg.AlterPartition, kmsg.Envelope, kmsg.FetchSnapshot,
		kmsg.BrokerRegistration, kmsg.BrokerHeartbeat:
		return "Only Kafka's brokers send it, and they cannot join this cluster. Use tidewire mirror."
	case kmsg.AddPartitionsToTxn, kmsg.AddOffsetsToTxn, kmsg.EndTxn, kmsg.TxnOffsetCommit:
		return noTransactions
	case kmsg.OffsetForLeaderEpoch:
		return "Fetched records are never truncated, so they have no leader epoch. Seek without one."
	case kmsg.CreateACLs, kmsg.DeleteACLs:
		return "Its ACLs are about subjects. Use tidewire acl."
	case kmsg.DescribeClientQuotas, kmsg.AlterClientQuotas:
		return "Its quotas cover all protocols. Use tidewire quota."
	case kmsg.ElectLeaders:
		return "It places replicas and leaders by itself. Use tidewire cluster."
	case kmsg.AlterReplicaLogDirs:
		return "A node has one data directory."
	case kmsg.CreateDelegationToken, kmsg.RenewDelegationToken, kmsg.ExpireDelegationToken, kmsg.DescribeDelegationToken,
		kmsg.DescribeUserSCRAMCredentials, kmsg.AlterUserSCRAMCredentials:
		return "It has no SCRAM. Use tidewire token, and SASL PLAIN."
	case kmsg.DescribeQuorum, kmsg.UpdateFeatures, kmsg.UnregisterBroker:
		return "It has no Kafka controller. Use tidewire cluster."
	case kmsg.DescribeProducers:
		return "It has no transactions that could hang. Use tidewire client ls to find producers."
	}
	return "Kafka 2.8 does not have it. Let the client ask for the versions, or set its Kafka version to 2.8."
}
