// The labelled messages and the calls of the clients in a tour.
/* exported showTraffic */

/** Half the size of a typical label, in pixels. */
const LABEL_REACH = { x: 30, y: 11 };

/**
 * Returns the position of a label between the edges of two nodes. Labels keep right, so that they pass each other.
 * @param {Point} from
 * @param {Point} to
 * @param {number} share The part of the way that the message has travelled.
 * @returns {Point}
 */
function labelPosition(from, to, share) {
  const { clientWidth, clientHeight } = byId('nodes').children[0];
  const [x, y] = [to.x - from.x, to.y - from.y];
  const covered = Math.min((clientWidth / 2 + LABEL_REACH.x) / Math.abs(x), (clientHeight / 2 + LABEL_REACH.y) / Math.abs(y));
  const along = covered + share * (1 - 2 * covered);
  const length = Math.hypot(x, y);
  return { x: from.x + x * along - LABEL_REACH.x * y / length, y: from.y + y * along + LABEL_REACH.y * x / length };
}

/**
 * @param {number} index
 * @returns {HTMLElement}
 */
function messageLabel(index) {
  const [sender, receiver, sent] = [messages.from[index], messages.to[index], messages.sent[index]];
  const [from, to] = [field.places[sender], field.places[receiver]];
  const [name] = messageSummary(strings[messages.text[index]]).split(',');
  const arrow = make('span', { ariaHidden: 'true' }, '→');
  arrow.style.rotate = `${Math.atan2(to.y - from.y, to.x - from.x)}rad`;
  const label = make('li', { ariaLabel: `${name} n${sender + 1}→n${receiver + 1}` }, name, arrow);
  const { x, y } = labelPosition(from, to, (game.now - sent) / (messages.first[index] - sent));
  Object.assign(label.style, { left: `${x}px`, top: `${y}px` });
  return label;
}

/**
 * @param {number} client
 * @returns {string} The client's pending call, or else its last reply.
 */
function callStatus(client) {
  const pending = momentAt(game.now)?.asks.find((call) => call.process % PROCESS_STEP === client);
  if (pending) return `${clientName(client)} waits for n${pending.node}: ${pending.label}`;
  // Every client makes a random call at boot, which is not part of the tour.
  const last = operations.process.findLastIndex((process, index) => (
    process % PROCESS_STEP === client && operations.invoked[index] >= sceneTimes()[0]
    && operations.returned[index] <= game.now));
  return last < 0 ? '' : strings[operations.text[last]].replace(/^client \S+/, clientName(client));
}

function showTraffic() {
  const inFlight = range(messages.sent.length)
    .filter((index) => messages.sent[index] <= game.now && game.now < messages.first[index]);
  byId('flights').replaceChildren(...inFlight.map(messageLabel));
  byId('calls').textContent = range(game.about.clients).map(callStatus).filter(Boolean).join('\n');
}
