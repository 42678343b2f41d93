// Names and records come from clients. A bidirectional control in them would reorder the text around it.
import { options } from 'preact'

// printable shows those controls as escapes, such as \u202e, as the command line does.
export const printable = (text) => text.replace(/\p{Bidi_Control}/gu, (c) => `\\u${c.charCodeAt(0).toString(16).padStart(4, '0')}`)

// escapeAllText applies printable to every text and tooltip that is rendered from now on. Links and inputs keep their values.
export function escapeAllText() {
  const before = options.vnode
  options.vnode = (node) => {
    if (typeof node.props === 'string') node.props = printable(node.props) // a text node
    else if (typeof node.props?.title === 'string') node.props.title = printable(node.props.title)
    before?.(node)
  }
}
