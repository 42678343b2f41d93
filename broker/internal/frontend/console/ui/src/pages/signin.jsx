import { useState } from 'preact/hooks'
import { answers, beginSignIn, listIssuers } from '../credentials.js'
import { Failure, Field, Page, submit } from '../parts/page.jsx'
import { useAction, usePoll } from '../poll.js'

export function SignIn({ error, onToken }) {
  const [token, setToken] = useState('')
  const issuers = usePoll(listIssuers, 'issuers', 0).data ?? []
  return (
    <Page title="Sign in">
      <Failure error={error} />
      {issuers.map((issuer) => <Issuer key={issuer.prefix} issuer={issuer} />)}
      <p>
        {issuers.length ? 'You can also enter' : 'This node has to know who you are. Enter'} a token, or give your browser a client certificate and
        load the page again.
      </p>
      <form class="fields card" onSubmit={submit(() => onToken(token.trim()))}>
        <Field label="Token" type="password" required pattern="\s*[!-~]+\s*" wide value={token} onValue={setToken}
          hint={<>An administrator makes one with <code>tidewire token create NAME</code>. The browser keeps it until you close this tab.</>} />
        <button class={issuers.length ? '' : 'primary'}>Sign in</button>
      </form>
    </Page>
  )
}

// Issuer checks that the issuer answers before it sends the user there, who would otherwise get an error page of the browser. The user can
// overrule the check: it also fails for a certificate that the browser has yet to be told to trust.
function Issuer({ issuer }) {
  const { run, busy, result: silent, error } = useAction()
  const known = issuer.authorization_endpoint && issuer.token_endpoint
  const begin = () => run(async () => ((await answers(issuer)) ? beginSignIn(issuer) : true))
  return (
    <div class="card">
      <div class="actions">
        <button class="primary" disabled={!known || busy} onClick={begin}>Sign in with {issuer.prefix}</button>
        {silent && <button onClick={() => run(() => beginSignIn(issuer))}>Go there anyway</button>}
        <span class="muted issuer">{issuer.url}</span>
      </div>
      {!known && <Failure error={{ message: 'the node has not reached this issuer yet. `tidewire why` names the cause. Load the page again later' }} />}
      <Failure error={silent ? { message: 'this issuer does not answer, or your browser does not trust its certificate' } : error} />
    </div>
  )
}
