// Countdowns of election timers and leases.
/* exported showTimer */

/** The duration that fills the bar on a node, in milliseconds. */
const NODE_TIMER_SCALE = 300;

/**
 * @param {number} expiry
 * @returns {number} The whole milliseconds from the displayed time to `expiry`, or zero after it.
 */
function millisUntil(expiry) {
  return Math.max(0, Math.ceil((expiry - game.now) / MS));
}

/**
 * @param {'election' | 'lease'} kind
 * @param {number} left The remaining milliseconds.
 * @param {number} scale The milliseconds that fill the bar.
 * @returns {HTMLElement}
 */
function countdown(kind, left, scale) {
  const expired = kind === 'lease' ? 'lease expired' : 'election due';
  const bar = make('span', { className: `countdown ${kind}` }, left > 0 ? `${kind} ${left} ms` : expired);
  bar.style.setProperty('--left', `${Math.min(100, 100 * left / scale)}%`);
  return bar;
}

/**
 * Displays the lease of a node, or else its election timer.
 * @param {HTMLElement} box
 * @param {number} place
 */
function showTimer(box, place) {
  const view = momentAt(game.now)?.views[place];
  const kind = view?.lease ? 'lease' : 'election';
  const expiry = view?.[kind];
  const left = expiry ? millisUntil(expiry) : null;
  render(box, [kind, left], () => (left === null ? [] : [countdown(kind, left, NODE_TIMER_SCALE)]));
}
