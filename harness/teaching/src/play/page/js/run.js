// The run as far as it is known. It grows while time passes, in the shape that the diagram of reports draws.

const HOLDS = ['lock', 'owner', 'token', 'granted', 'lease', 'believed'];
const ACCESSES = ['at', 'lock', 'owner', 'token', 'accepted'];
const columns = (names) => Object.fromEntries(names.map((name) => [name, []]));

const payload = { end: 0, windows: [], holds: columns(HOLDS), accesses: columns(ACCESSES) };
const strings = [];
const nodes = [];
const bands = [];
const linkBands = [];
const findings = [];
/** Findings that the pattern permits. The diagram does not mark them as violations. */
const permits = [];
const allFindings = () => [...findings, ...permits];
/** What the first finding is about: operations and holds, by their places. */
const core = new Map();
const concerned = new Set();
const holdsConcerned = new Set();
const stuck = -1;

const messages = {
  ...columns(['from', 'to', 'text', 'sent', 'first', 'second']),
  /** What sort of message each is: the first word of its text. */
  kind: [],
  usual: 4 * MS,
  /** The longest that one was under way. */
  long: 0,
  groups: [{ indexes: [], sent: [], flight: 0 }],
  isLost: (index) => Number.isNaN(messages.first[index]),
  isDropped: (index) => {
    const at = messages.first[index];
    return at <= payload.end && partAt(nodes[messages.to[index]], at)?.condition === DOWN;
  },
  isLate: (index) => messages.first[index] - messages.sent[index] > 4 * messages.usual,
};

const operations = { count: 0, ...columns(['process', 'node', 'end', 'kind', 'label', 'text', 'invoked', 'returned']) };

/** How clients and nodes stood at the end of each answer. */
const moments = [];
const momentAt = (at) => moments[lastBy(moments, at, (moment) => moment.at)];

/** The last place in `sorted` with a time of `at` or before; -1 if there is none. */
const lastBy = (sorted, at, timeOfOne) => {
  let [low, high] = [0, sorted.length];
  while (low < high) {
    const middle = (low + high) >>> 1;
    if (timeOfOne(sorted[middle]) <= at) low = middle + 1;
    else high = middle;
  }
  return low - 1;
};

const beginRun = (count) => {
  for (const list of [strings, nodes, bands, linkBands, findings, permits, moments]) list.length = 0;
  for (const set of [core, concerned, holdsConcerned]) set.clear();
  for (const name of HOLDS) payload.holds[name].length = 0;
  for (const name of ACCESSES) payload.accesses[name].length = 0;
  for (const name of Object.keys(operations)) if (name !== 'count') operations[name].length = 0;
  operations.count = 0;
  for (const name of ['from', 'to', 'text', 'sent', 'first', 'second', 'kind']) messages[name].length = 0;
  messages.groups = [{ indexes: [], sent: [], flight: 0 }];
  messages.long = 0;
  holdsOver = 0;
  payload.end = 0;
  for (const index of range(count)) {
    nodes.push({ name: `n${index + 1}`, index, at: [], own: [], gauges: [], parts: [], begins: [] });
  }
};

const gaugesAt = (node, at) => node.gauges[stateAt(node, at)] ?? {};

const addStates = ({ states, gauges }) => {
  const at = times(states.at);
  const last = nodes.map((node) => node.gauges.at(-1) ?? {});
  for (let state = 0; state < at.length; state += 1) {
    const node = nodes[states.node[state]];
    const known = { ...last[node.index] };
    const changes = states.gauges[state];
    for (let place = 0; place < changes.length; place += 2) known[gauges[changes[place]]] = changes[place + 1];
    last[node.index] = known;
    node.own.push(node.at.push(at[state]) - 1);
    node.gauges.push(known);
    const [condition, role] = [states.condition[state], states.role[state]];
    const [epoch, leader] = [states.epoch[state], states.leader[state]];
    const part = { from: at[state], until: at[state], condition, role, epoch, leader };
    const before = node.parts.at(-1);
    if (before && ['condition', 'role', 'epoch', 'leader'].every((name) => before[name] === part[name])) continue;
    if (before) before.until = part.from;
    node.parts.push(part);
    node.begins.push(part.from);
  }
};

const addMessages = ({ messages: news }, text) => {
  const sent = times(news.sent);
  const [group] = messages.groups;
  for (let place = 0; place < sent.length; place += 1) {
    const arrival = (passed) => (passed < 0 ? NaN : sent[place] + passed);
    const [first, second] = [arrival(news.first[place]), arrival(news.second[place])];
    const index = messages.sent.push(sent[place]) - 1;
    messages.from.push(news.from[place]);
    messages.to.push(news.to[place]);
    messages.first.push(first);
    messages.second.push(second);
    messages.text.push(text(news.text[place]));
    messages.kind.push(/^\w*/.exec(strings[messages.text[index]])[0]);
    messages.long = Math.max(messages.long, (second || first || 0) - sent[place]);
    group.indexes.push(index);
    group.sent.push(sent[place]);
  }
  group.flight = messages.long;
};

const addOperations = ({ operations: news }, text) => {
  const invoked = times(news.invoked);
  for (let place = 0; place < invoked.length; place += 1) {
    for (const name of ['process', 'node', 'end', 'kind']) operations[name].push(news[name][place]);
    operations.label.push(text(news.label[place]));
    operations.text.push(text(news.text[place]));
    operations.invoked.push(invoked[place]);
    operations.returned.push(invoked[place] + news.lasted[place]);
    operations.count += 1;
  }
};

/** How many holds are over; those that still last are told anew each time. */
let holdsOver = 0;

const addHolds = (data, lasting) => {
  const all = payload.holds;
  for (const name of HOLDS) {
    all[name].length = holdsOver;
    all[name].push(...data.holds[name]);
  }
  holdsOver = all.lock.length;
  for (const hold of lasting) {
    const { lock, owner, token, granted, lease_until: lease, believed_until: believed } = hold;
    Object.entries({ lock, owner, token, granted, lease, believed })
      .forEach(([name, value]) => all[name].push(value));
  }
  for (const name of ACCESSES) payload.accesses[name].push(...data.accesses[name]);
};

const setBands = (news, open) => {
  bands.splice(0, bands.length, ...news.map((band, index) => ({ ...band, index, open: open[index] })));
  linkBands.splice(0, linkBands.length, ...bands.filter((band) => band.kind !== 'node'));
  const { row } = stack(linkBands.length, (i) => linkBands[i].from, (i) => linkBands[i].until);
  linkBands.forEach((band, index) => { band.row = Math.min(row[index], LINK_ROWS - 1); });
};

/** So far the run is known. */
const endAt = (at) => {
  payload.end = at;
  for (const { parts } of nodes) if (parts.length > 0) parts[parts.length - 1].until = at;
};

const addMoment = ({ now: at, asks, holds, kept, views, paused, held, hash, met }) => {
  moments.splice(lastBy(moments, at, (moment) => moment.at) + 1, 0, { at, asks, holds, kept, views, paused, held, hash, met });
};

/** Takes in what has happened since the last answer. */
const addPiece = (answer) => {
  const { data } = answer;
  const base = strings.length;
  for (const one of data.strings) strings.push(one);
  const text = (place) => base + place;
  addStates(data);
  addMessages(data, text);
  addOperations(data, text);
  addHolds(data, answer.holds);
  setBands(data.bands, data.open);
  endAt(answer.now);
  addMoment(answer);
  setFindings(answer.findings);
  layRows();
};

const setFindings = (news) => {
  findings.splice(0, findings.length, ...news.filter((finding) => !finding.permitted));
  permits.splice(0, permits.length, ...news.filter((finding) => finding.permitted));
  concerned.clear();
  holdsConcerned.clear();
  for (const finding of findings) {
    for (const [process, invoked] of finding.operations) {
      const place = operations.invoked.findIndex((at, index) => at === invoked && operations.process[index] === process);
      if (place >= 0) concerned.add(place);
    }
    for (const [lock, token] of finding.holds) {
      const { holds } = payload;
      const place = holds.lock.findIndex((one, index) => one === lock && holds.token[index] === token);
      if (place >= 0) holdsConcerned.add(place);
    }
  }
};

const keepOnly = (table, names, isKept) => {
  const kept = range(table[names[0]].length).filter(isKept);
  for (const name of names) table[name] = kept.map((index) => table[name][index]);
};

/** Another turn is taken at `at`: what came after it has not happened. */
const forgetAfter = (at) => {
  for (const node of nodes) {
    const known = firstAfter(node.at, at);
    for (const name of ['at', 'own', 'gauges']) node[name].length = known;
    const parts = firstAfter(node.begins, at);
    node.parts.length = parts;
    node.begins.length = parts;
  }
  const sent = firstAfter(messages.sent, at);
  for (const name of ['from', 'to', 'text', 'sent', 'first', 'second', 'kind']) messages[name].length = sent;
  const [group] = messages.groups;
  for (const name of ['indexes', 'sent']) group[name].length = sent;
  const { returned } = operations;
  keepOnly(operations, ['process', 'node', 'end', 'kind', 'label', 'text', 'invoked', 'returned'],
    (index) => returned[index] <= at);
  operations.count = operations.invoked.length;
  const { believed } = payload.holds;
  keepOnly(payload.holds, HOLDS, (index) => index < holdsOver && believed[index] <= at);
  holdsOver = payload.holds.lock.length;
  const accessed = payload.accesses.at;
  keepOnly(payload.accesses, ACCESSES, (index) => accessed[index] <= at);
  moments.length = lastBy(moments, at, (moment) => moment.at) + 1;
  setFindings(allFindings().filter((finding) => finding.at <= at));
  endAt(at);
  layRows();
};

