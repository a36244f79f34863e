// What the data says at a moment, in words.

/** The index of the state of `node` at `at`; -1 before the first. */
const stateAt = (node, at) => {
  const place = firstAfter(node.at, at) - 1;
  return place < 0 ? -1 : node.own[place];
};

const partAt = (node, at) => node.parts[firstAfter(node.begins, at) - 1];

/** How a node is, in a word or two. */
const partWords = (part) => {
  if (!part) return '';
  if (part.condition !== UP) return CONDITIONS[part.condition];
  const role = ROLES[part.role] ?? 'up';
  return part.role === REPLICA || part.epoch === 0 ? role : `${role} e${part.epoch}`;
};

const messageFate = (index) => {
  if (messages.isLost(index)) return 'lost';
  if (messages.first[index] > payload.end) return 'still in flight at the end of the run';
  const passed = length(messages.first[index] - messages.sent[index]);
  const twice = Number.isNaN(messages.second[index])
    ? '' : `, and again after ${length(messages.second[index] - messages.sent[index])}`;
  const fate = messages.heard[index] ? 'arrived' : 'was never processed, but reached the host';
  return `${fate} after ${passed}${twice}`;
};

const stopsNode = (band) => band.kind === 'node' && /^(down|paused)/.test(band.label);

