package native

import "github.com/tidewire/tidewire/proto/wire"

// servedFeatures has the features that a node accepts in HELLO.
const servedFeatures = wire.FeatureReplicas | wire.FeatureConsumers | wire.FeatureConditions |
	wire.FeatureFilteredFetch | wire.FeatureLatest | wire.FeatureKeys | wire.FeatureDemand | wire.FeatureNewest |
	wire.FeatureHistory | wire.FeatureWatch | wire.FeatureNotices | wire.FeatureChanges | wire.FeatureRates |
	wire.FeatureDelays | wire.FeatureSettings | wire.FeatureSkipped | wire.FeatureZones | wire.FeatureLinks |
	wire.FeatureScattered | wire.FeatureLag | wire.FeatureCompacted | wire.FeatureRejoin | wire.FeaturePoll |
	wire.FeatureRefusedRecords | wire.FeaturePaused | wire.FeatureLastTime | wire.FeatureAbout | wire.FeatureHealth |
	wire.FeatureLarge | wire.FeaturePages | wire.FeatureRenew | wire.FeatureBuckets

// neededFeatures says which feature a client must have announced to send a version of an op's body.
// neededFeatures[op][0] is for version 1; version 0 needs no feature.
var neededFeatures = [...][]wire.Features{
	wire.OpMetadata: {wire.FeatureWatch},
	wire.OpCreate:   {wire.FeatureLatest},
	wire.OpPublish:  {wire.FeatureConditions, wire.FeatureKeys},
	wire.OpFetch: {wire.FeatureFilteredFetch, wire.FeatureLatest, wire.FeatureNewest, wire.FeatureHistory,
		wire.FeaturePages, wire.FeatureBuckets},
	wire.OpSub:      {wire.FeatureReplicas, wire.FeatureBuckets},
	wire.OpCredit:   {wire.FeatureConsumers, wire.FeatureDemand, wire.FeatureRejoin},
	wire.OpConsume:  {wire.FeatureSettings, wire.FeatureRejoin, wire.FeatureRejoin},
	wire.OpConsumed: {wire.FeatureConsumers},
}

// mayGet reports whether the session's protocol version and features allow the client to send a frame's op and version.
func (s *session) mayGet(f wire.Frame) bool {
	const publishWithSources = 3
	switch {
	case f.Op == wire.OpPublish && f.Version == publishWithSources, f.Op == wire.OpImport && f.Version == 0:
		return s.knowsSources()
	case f.Op == wire.OpAnnounce && !s.knowsLarge():
		return false
	}
	return f.Op.Known() && (f.Version == 0 || featuresAllow(s.features, f))
}

// featuresAllow reports whether a client with these features may send a frame whose Version is above 0.
func featuresAllow(has wire.Features, f wire.Frame) bool {
	if int(f.Op) >= len(neededFeatures) {
		return false
	}
	byVersion := neededFeatures[f.Op]
	return int(f.Version) <= len(byVersion) && has&byVersion[f.Version-1] != 0
}
