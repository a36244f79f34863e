// Quiet mode, in which the student sends each request and delivers or drops each message.
/* exported toggleQuiet, showQuiet */

/** @type {Record<Workload, string[]>} */
const REQUESTS = {
  elections: ['lead'],
  registers: ['write', 'read'],
  locks: ['acquire', 'write', 'renew', 'release'],
};
const senderBox = /** @type {HTMLSelectElement} */ (byId('sender'));

/** @returns {boolean} */
function isQuiet() {
  return Boolean(momentAt(game.now)?.held);
}

/**
 * Performs `actions`, and advances time until the nodes have processed them.
 * @param {Action[]} actions
 */
function moveAndSettle(...actions) {
  // The displayed messages are out of date until the previous action has settled.
  if (game.wantsIdle) return;
  game.plays = false;
  turnHere();
  game.wantsIdle = true;
  move(...actions);
}

function toggleQuiet() {
  if (isQuiet()) {
    move({ do: 'release-messages' }, { do: 'start-clients' });
    game.plays = true;
  } else {
    moveAndSettle({ do: 'stop-clients' }, { do: 'hold-messages' });
  }
}

function awaitTimer() {
  turnHere();
  Object.assign(game, { plays: false, wantsEvent: true, wantsIdle: true });
  pump();
}

/**
 * Summarizes the debug output of a message by its type and its most important fields.
 * @param {string} text
 * @returns {string}
 */
function messageSummary(text) {
  const type = text.split(/\W/, 1)[0].replace(/([a-z])([A-Z])/g, '$1 $2').toLowerCase();
  const entries = text.match(/\bpayload:/g)?.length ?? 0;
  const term = /\b(term|epoch): \D*(\d+)/.exec(text);
  const matched = /\bMatched\(\D*(\d+)/.exec(text);
  return [
    type === 'append' && entries === 0 ? 'heartbeat' : type,
    term && `${term[1]} ${term[2]}`,
    entries > 0 && `${entries} ${entries === 1 ? 'entry' : 'entries'}`,
    matched && `up to ${matched[1]}`,
    /granted: true/.test(text) && 'granted',
    /granted: false|outcome: (Refused|Stale)/.test(text) && 'refused',
  ].filter(Boolean).join(', ');
}

/**
 * @param {HeldMessage} message
 * @returns {HTMLElement}
 */
function messageRow({ number: message, from, to, text }) {
  return make('li', {},
    make('details', {},
      make('summary', {}, make('strong', {}, `n${from} → n${to} `), messageSummary(text)), make('code', {}, text)),
    actionButton(`Deliver m${message}`, () => moveAndSettle({ do: 'deliver', message })),
    actionButton(`Drop m${message}`, () => moveAndSettle({ do: 'drop', message })));
}

/** @param {HeldMessage[]} held */
function showHeld(held) {
  /** @type {(label: string, verb: string) => HTMLElement} */
  const forAll = (label, verb) => actionButton(label,
    () => moveAndSettle(...held.map((message) => ({ do: verb, message: message.number }))),
    { disabled: held.length === 0 });
  render(byId('held'), held, () => [
    make('div', { className: 'row' },
      forAll('Deliver all', 'deliver'), forAll('Drop all', 'drop'), actionButton('Wait for a timer', awaitTimer)),
    held.length > 0 ? make('ol', {}, ...held.map(messageRow)) : make('p', { className: 'hint' }, 'No message is waiting.'),
  ]);
}

/** @param {Moment} moment */
function showRequests(moment) {
  const { clients, workload } = game.about;
  render(senderBox, clients, () => range(clients).map((client) => new Option(clientName(client), String(client))));
  const client = Number(senderBox.value);
  const node = chosen + 1;
  const pending = moment.asks.find((call) => call.process % PROCESS_STEP === client);
  const isBusy = Boolean(pending) || moment.paused[client];
  const holdsLock = moment.holds.some((hold) => hold.owner % PROCESS_STEP === client);
  render(byId('requests'), [workload, client, node, isBusy, holdsLock], () => [
    `via n${node}`,
    ...REQUESTS[workload].map((op) => actionButton(op[0].toUpperCase() + op.slice(1),
      () => moveAndSettle({ do: 'request', client, node, op }),
      { disabled: isBusy || (workload === 'locks' && holdsLock === (op === 'acquire')) })),
  ]);
  const last = operations.process.findLastIndex((process, index) => (
    process % PROCESS_STEP === client && operations.returned[index] <= game.now));
  const reply = last < 0 ? 'No request yet.' : `Last call: ${strings[operations.text[last]]}`;
  const status = pending ? `Awaiting a reply: ${pending.label}` : reply;
  render(byId('reply'), status, () => [status]);
}

function showQuiet() {
  const moment = momentAt(game.now);
  byId('quiet-card').hidden = !isQuiet();
  byId('quiet').setAttribute('aria-pressed', String(isQuiet()));
  if (!moment?.held) return;
  showRequests(moment);
  showHeld(moment.held);
}
