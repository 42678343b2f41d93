import { moment } from '../format.js'

/**
 * SilentNode says that the page is stale, and links to the same page at the other nodes.
 * @param {object} session
 * @param {number} session.node
 * @param {number} session.heardTime of the last answer, in ms
 * @param {{node: number, address: string}[]} [session.others]
 */
export function SilentNode({ node, heardTime, others = [] }) {
  const link = ({ address }) => `${location.protocol}//${address}/console${location.hash}`
  return (
    <div class="role problem" role="alert">
      <span><strong>This page is stale.</strong> Node {node} has not answered since {moment(heardTime)}.</span>
      {others.length > 0 && <span>Try another node:</span>}
      {others.map((other) => <a key={other.node} href={link(other)}>node {other.node} at {other.address}</a>)}
    </div>
  )
}
