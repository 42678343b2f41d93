package define

import (
	"github.com/tidewire/tidewire/broker/internal/base/scope"
	"github.com/tidewire/tidewire/proto/wire"
)

// keptSettings returns the settings that a CONSUME leaves as they are. A join without any setting keeps all.
func keptSettings(q *wire.Consume, intent scope.Intent) wire.SettingBits {
	all := new(wire.ConsumerConfig).Unset() // the bits of all settings
	if q.Config.Unset() == all && intent == scope.ToJoin {
		return all
	}
	return q.Keep
}

// keepingAll returns a copy of q without any setting, so that a join with it keeps all settings of its consumer.
func keepingAll(q *wire.Consume) *wire.Consume {
	q = new(*q)
	q.Config = wire.ConsumerConfig{Kind: q.Config.Kind, Filters: q.Config.Filters}
	return q
}

// mergedSettings returns the settings that an existing consumer has after a CONSUME.
func mergedSettings(q *wire.Consume, current *wire.ConsumerConfig, intent scope.Intent) wire.ConsumerConfig {
	c := q.Config
	keep := keptSettings(q, intent)
	if keep&wire.SettingAckWait != 0 {
		c.AckWait = current.AckWait
	}
	if keep&wire.SettingMaxDeliveries != 0 {
		c.MaxDeliveries = current.MaxDeliveries
	}
	if keep&wire.SettingBackoff != 0 {
		c.Backoff = current.Backoff
	}
	if keep&wire.SettingDeadLetter != 0 {
		c.DeadLetter = current.DeadLetter
	}
	if keep&wire.SettingExpire != 0 {
		c.Expire = current.Expire
	}
	// No frame has this setting, so only an update turns it off.
	if intent != scope.ToUpdate || keep&wire.SettingDiscardFailed != 0 {
		c.DiscardFailed = c.DiscardFailed || current.DiscardFailed
	}
	return c
}
