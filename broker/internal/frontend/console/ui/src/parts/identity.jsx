import { useState } from 'preact/hooks'
import { Dialog } from './page.jsx'

export const signedInAs = ({ who, method }) => (who ? `signed in as ${who}, with ${method === 'oidc' ? 'OIDC' : `a ${method}`}` : 'no access control')

// Groups lists the user's groups on request, under the names that ACLs use.
export function Groups({ who, groups }) {
  const [open, setOpen] = useState(false)
  if (!groups?.length) return null
  return (
    <>
      <button class="link" onClick={() => setOpen(true)}>{groups.length} {groups.length === 1 ? 'group' : 'groups'}</button>
      {open && <Dialog title={`Groups of ${who}`} onClose={() => setOpen(false)}><ul>{groups.map((name) => <li><code>{name}</code></li>)}</ul></Dialog>}
    </>
  )
}
