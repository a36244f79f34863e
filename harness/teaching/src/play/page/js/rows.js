// The rows of the diagram. They stay where they are while the run grows.

const isNarrow = matchMedia('(max-width: 700px)');
const GUTTER = isNarrow.matches ? 104 : 132;
const AXIS = 34;
const LANE = 38;
const LINK = 20;
const LINK_ROWS = 2;
const CLIENT = 22;
const HOLD = 16;
/** How many locks the clients of the suite share. */
const LOCKS = 2;
/** Clients go on under a new number when they do not know how a call ended: it differs by this. */
const PROCESS_STEP = 1000;

const layout = { rows: [], height: AXIS };
const nodeRows = [];
const laneMiddle = (node) => nodeRows[node].top + nodeRows[node].height / 2;

const makeRows = (clients, hasLocks) => {
  layout.rows = [];
  let top = AXIS + 4;
  const add = (kind, height, more) => {
    layout.rows.push({ kind, top, height, ...more });
    top += height;
  };
  for (const row of range(LINK_ROWS)) add('links', LINK, { row, label: row === 0 ? 'links' : '' });
  for (const node of nodes) add('node', LANE, { node, label: node.name });
  top += 6;
  for (const index of range(clients)) {
    add('client', CLIENT, { client: { own: [], begins: [], longest: 0 }, index, label: `client ${index}` });
  }
  if (hasLocks) {
    top += 6;
    for (const name of range(LOCKS)) add('lock', 2 * HOLD + 10, { label: `lock ${name}`, lock: { name } });
  }
  layout.height = top + 4;
  nodeRows.splice(0, nodeRows.length, ...layout.rows.filter((row) => row.kind === 'node'));
  layRows();
};

/** Puts operations and holds into their rows. */
const layRows = () => {
  for (const row of layout.rows) {
    if (row.kind === 'client') layClient(row);
    if (row.kind === 'lock') layLock(row.lock);
  }
};

const layClient = (row) => {
  const own = range(operations.count).filter((index) => operations.process[index] % PROCESS_STEP === row.index);
  const begins = own.map((index) => operations.invoked[index]);
  const longest = own.reduce((most, index) => (
    Math.max(most, operations.returned[index] - operations.invoked[index])), 0);
  Object.assign(row.client, { own, begins, longest });
};

const layLock = (lock) => {
  const { holds, accesses } = payload;
  const own = range(holds.lock.length).filter((index) => holds.lock[index] === lock.name)
    .sort((a, b) => holds.granted[a] - holds.granted[b]);
  const { row } = stack(own.length, (i) => holds.granted[own[i]], (i) => holds.believed[own[i]]);
  const accessed = range(accesses.at.length).filter((index) => accesses.lock[index] === lock.name);
  Object.assign(lock, {
    own,
    row: row.map((place) => Math.min(place, 1)),
    begins: own.map((index) => holds.granted[index]),
    ends: own.map((index) => holds.believed[index]),
    accesses: accessed,
    accessed: accessed.map((index) => accesses.at[index]),
  });
};

