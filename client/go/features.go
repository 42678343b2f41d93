package client

import (
	"fmt"

	"github.com/tidewire/tidewire/proto/wire"
)

// oldestRelease is the oldest release of a node that the client works with.
const oldestRelease = "0.3.0"

// requiredFeatures are the features of oldestRelease. A node has them whatever its settings and its data format are,
// so the client checks them once, in the handshake.
const requiredFeatures = wire.FeatureReplicas | wire.FeatureConsumers | wire.FeatureConditions |
	wire.FeatureFilteredFetch | wire.FeatureLatest | wire.FeatureKeys | wire.FeatureDemand | wire.FeatureNewest |
	wire.FeatureHistory | wire.FeatureWatch | wire.FeatureNotices | wire.FeatureChanges | wire.FeatureRates |
	wire.FeatureDelays | wire.FeatureSettings | wire.FeatureSkipped | wire.FeatureZones | wire.FeatureLinks |
	wire.FeatureScattered | wire.FeatureLag | wire.FeatureCompacted | wire.FeatureRejoin | wire.FeaturePoll |
	wire.FeatureRefusedRecords | wire.FeaturePaused | wire.FeatureLastTime | wire.FeatureAbout | wire.FeatureHealth |
	wire.FeatureLarge | wire.FeaturePages

// optionalFeatures are those that oldestRelease lacks. In a rolling upgrade only some nodes have them, so the client
// checks the connection before each use.
const optionalFeatures = wire.FeatureBuckets

// checkWelcome returns an error if the client cannot work with the node. asked has the features of the client's HELLO.
func checkWelcome(w *wire.Welcome, asked wire.Features) error {
	if w.Version > wire.VersionSources {
		return &Error{
			Code: wire.CodeUnsupported,
			Message: fmt.Sprintf("the node chose protocol version %d, this client speaks up to %d",
				w.Version, wire.VersionSources),
		}
	}
	if missing := asked &^ optionalFeatures &^ w.Features; missing != 0 {
		return &Error{
			Code: wire.CodeUnsupported,
			Message: fmt.Sprintf(
				"node %d (%s) is too old for this client: upgrade it to %s or later", w.Node, w.Server, oldestRelease),
		}
	}
	return nil
}

// hasSources reports whether the node speaks wire.VersionSources.
func (cn *conn) hasSources() bool { return cn.welcome.Version >= wire.VersionSources }

// hasBuckets reports whether the node has wire.FeatureBuckets.
func (cn *conn) hasBuckets() bool { return cn.welcome.Features&wire.FeatureBuckets != 0 }
