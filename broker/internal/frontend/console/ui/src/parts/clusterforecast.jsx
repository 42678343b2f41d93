import { call } from '../api.js'
import { counted, exactSize, exactSpan, foretold, moment, rate, sizeRate } from '../format.js'
import { byPresentRate } from '../outlook.js'
import { usePoll } from '../poll.js'
import { href } from '../route.js'
import { Badge, Facts, Loaded } from './page.jsx'

const nodeList = (nodes) => `node ${nodes.join(', ')}`

// ClusterForecast shows the answers for the whole cluster. It shows none before a node has a forecast.
export function ClusterForecast() {
  const got = usePoll((signal) => call('GetClusterForecast', {}, signal), 'forecast', 15_000)
  return (
    <Loaded from={got}>
      {({ nodes, majorityLoss, firstLoss, neededSpeed, fixes: others, sizeFix }) => {
        const fixes = sizeFix ? [...others, sizeFix] : others
        const unknown = nodes.filter((n) => n.unknown).map((n) => n.forecast.node)
        return unknown.length < nodes.length && (
          <div class="card answers">
            <Facts of={[
              ['A partition loses its majority', majority(majorityLoss)],
              ['A consumer loses records', loss(firstLoss, neededSpeed)],
              ["Tomorrow's peak", peak(nodes.filter((n) => n.peak))],
              fixes.length > 0 && ['No disk fills if you', fixes.map((fix) => fix.assumptions.map(change).join(' and ')).join(', or ')],
              unknown.length > 0 && ['These answers lack', nodeList(unknown)],
            ]} />
          </div>
        )
      }}
    </Loaded>
  )
}

function majority(lost) {
  if (!lost) return foretold()
  const partition = lost.stream ? <a href={href('stream', { name: lost.stream })}>{lost.stream}/{lost.partition}</a> : 'one that you may not see'
  return (
    <>
      <Badge level={lost.time ? 'problem' : 'warning'}>{lost.time ? foretold(lost.time) : 'possibly'}</Badge> {partition}
      {lost.others > 0 && ` and ${counted(lost.others, 'other')}`}, without {nodeList(lost.nodes)}.
      Early: {foretold(lost.earlyTime)}. Late: {foretold(lost.lateTime)}.
    </>
  )
}

function loss(first, needed) {
  if (!first) return foretold()
  return (
    <>
      <Badge level={first.losesTime ? 'problem' : 'warning'}>{first.losesTime ? foretold(first.losesTime) : 'possibly'}</Badge>{' '}
      <a href={href('consumer', { name: first.consumer })}>{first.consumer}</a> processes {rate(first.speed)},
      and {needed > 0 ? `needs ${rate(needed)}` : 'no speed is enough'}.
    </>
  )
}

// peak tells of the node with the highest peak; first of those whose peak does not fit.
function peak(nodes) {
  const [worst] = nodes.toSorted((a, b) => a.peak.fits - b.peak.fits || b.peak.rate - a.peak.rate)
  if (!worst) return 'not known'
  const { fits, rate: expected, time, proven } = worst.peak
  return (
    <>
      <Badge level={fits ? 'good' : 'warning'}>{fits ? 'fits' : 'not proven'}</Badge> Node {worst.forecast.node} expects {sizeRate(expected)}{' '}
      {byPresentRate(worst.forecast.stored) ? 'if the present rate continues' : `at ${moment(time, 11, 16)}`}, and has stored {sizeRate(proven)} without trouble.
    </>
  )
}

// change writes an assumption of a fix.
function change({ addNodes, addDisk, keep }) {
  if (addDisk) return `add ${exactSize(addDisk.bytes)} to the disk of node ${addDisk.node}`
  if (keep?.maxAge) return `keep the records of ${keep.stream} for ${exactSpan(keep.maxAge)}`
  if (keep?.maxBytes > 0) return `keep ${exactSize(keep.maxBytes)} of each partition of ${keep.stream}`
  if (keep?.localBytes > 0) return `keep ${exactSize(keep.localBytes)} of each partition of ${keep.stream} on disk`
  if (keep) return `lower the limits of ${keep.stream} to ${Math.floor(100 * keep.factor)}%`
  return `add ${counted(addNodes, 'node')}`
}
