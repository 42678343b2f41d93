// One gesture does one thing, however fast the node answers.

/**
 * ignoreRepeats drops the second click of a double click on a button, and the repeats of a held Enter key. The second click
 * could also hit a button that the first has brought up, such as a confirmation. Column headers count each click.
 * @returns {void}
 */
export function ignoreRepeats() {
  /** @param {Event} event */
  const drop = (event) => {
    event.preventDefault()
    event.stopPropagation()
  }
  addEventListener('click', (event) => {
    if (event.detail > 1 && event.target.closest('button:not(th *)')) drop(event)
  }, { capture: true })
  addEventListener('keydown', (event) => {
    if (event.repeat && event.key === 'Enter' && !event.target.closest('textarea')) drop(event)
  }, { capture: true })
}
