import { call } from '../api.js'
import { count, moment, rate, size, sizeRate, span, sum } from '../format.js'
import { Chart } from '../parts/chart.jsx'
import { ClusterForecast } from '../parts/clusterforecast.jsx'
import { useMarks } from '../parts/events.jsx'
import { Findings } from '../parts/findings.jsx'
import { Forecasts } from '../parts/forecasts.jsx'
import { OlderNodes } from '../parts/oldernodes.jsx'
import { Facts, Failure, Page, Section } from '../parts/page.jsx'
import { usePoll } from '../poll.js'
import { lacking, p50, p99, perSecond, steps } from '../rates.js'

export function Overview({ pulses }) {
  const marks = useMarks()
  const examined = usePoll((signal) => call('Examine', { withState: true }, signal), 'examined', 5000)
  const { samples = [], latest = [] } = pulses.data ?? {}
  const error = examined.error ?? pulses.error
  const { report } = examined.data ?? {}
  const state = examined.error ? undefined : examined.data?.state // old figures would pass for the present ones
  const nodes = state?.nodes
  const disks = nodes?.filter((n) => n.reachable && n.disk)
  const moves = steps(samples)
  const times = moves.map((s) => s.time)
  const line = (label, of, name) => ({ label, values: moves.map((s) => of(s.all, name)) })
  const lacks = lacking(samples, nodes?.map((n) => n.id) ?? []).map(({ node, time }) => `node ${node}${time ? ` before ${moment(time, 11)}` : ''}`)
  return (
    <Page title="Overview">
      <Failure error={error} stale={examined.data} />
      <Facts tiles of={[
        ['Nodes up', nodes ? `${nodes.filter((n) => n.reachable).length} of ${nodes.length}` : '–'],
        ['Partitions with a leader', nodes ? count(sum(nodes, (n) => n.leads)) : '–'],
        ['Consumers', state ? count(state.consumers.length) : '–'],
        ['Connections', latest.length && !pulses.error ? count(sum(latest, (p) => p.values.connections ?? 0)) : '–'],
        ['Least free disk', disks?.length ? size(Math.min(...disks.map((n) => n.disk.freeBytes))) : '–'],
      ]} />
      <Section title="What is wrong">
        {report?.ok && !examined.error && (report.findings?.length > 0
          ? <p class="notice">No problem or warning.</p>
          : <p class="notice good">Nothing is wrong.</p>)}
        {report && <Findings all={report.findings} />}
        {(!report || (examined.error && !report.findings?.length)) && <p class={error ? 'muted' : 'muted loading'}>{error ? 'Not known.' : 'Loading…'}</p>}
      </Section>
      <Section title="Now">
        <div class="charts pairs">
          <Chart title="Records" marks={marks} times={times} format={rate} lines={[line('in', perSecond, 'published'), line('out', perSecond, 'delivered')]} />
          <Chart title="Bytes" marks={marks} times={times} format={sizeRate} lines={[line('in', perSecond, 'publishedBytes'), line('out', perSecond, 'deliveredBytes')]} />
          <Chart title="Ack latency" marks={marks} times={times} format={span} lines={[line('p50', p50, 'ack'), line('p99', p99, 'ack')]} />
          <Chart title="Fsync latency" marks={marks} times={times} format={span} lines={[line('p50', p50, 'fsync'), line('p99', p99, 'fsync')]} />
        </div>
        <OlderNodes pulses={latest} />
        {lacks.length > 0 && <p class="muted">The charts lack the figures of {lacks.join(', ')}.</p>}
      </Section>
      <Section title="Forecasts"><ClusterForecast /><Forecasts all={latest.map((p) => p.forecast)} /></Section>
    </Page>
  )
}
