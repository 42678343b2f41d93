package engine

import "github.com/tidewire/tidewire/broker/internal/replica"

// SurveyChunk continues the key check of a partition for one chunk.
func (en *Engine) SurveyChunk(p *replica.Partition) (surveyProgress, error) {
	return en.surveys.of(p.Group).step(p, 0)
}
