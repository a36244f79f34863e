// The nodes: what each of them says of itself, and the buttons for what can be done to it.

const nodesBox = document.getElementById('nodes');

/** What stands at a node of each workload: a word, and the gauge that it is of. */
const FACTS = {
  elections: [],
  registers: [['commit', 'committed'], ['hints', 'hints'], ['suspects', 'suspected']],
  locks: [['waiting', 'waiters']],
};
/** What is told only if there is some. */
const RARE = ['hints', 'suspected', 'waiters'];

const factsOf = (place) => {
  const part = partAt(nodes[place], game.now);
  if (!part || part.condition === DOWN) return '';
  const gauges = gaugesAt(nodes[place], game.now);
  const isBully = game.about.workload === 'elections';
  const epoch = part.role === REPLICA || part.condition !== UP ? [] : [`${isBully ? 'epoch' : 'term'} ${part.epoch}`];
  const told = FACTS[game.about.workload].filter(([, gauge]) => (RARE.includes(gauge) ? gauges[gauge] > 0 : gauge in gauges))
    .map(([word, gauge]) => `${word} ${gauges[gauge]}`);
  return [...epoch, ...told].join(' · ');
};

const roleOf = (place) => {
  const part = partAt(nodes[place], game.now);
  if (!part) return ['', 'starting'];
  if (part.condition === DOWN) return ['✕', 'down'];
  if (part.condition === PAUSED) return ['‖', 'paused'];
  if (part.role === LEADER) return ['★', 'leader'];
  if (part.role === CANDIDATE) return ['◌', 'candidate'];
  if (part.role === REPLICA) return ['', 'replica'];
  return ['', part.leader >= 0 ? `follows ${nodes[part.leader].name}` : 'no leader'];
};

const makeNodes = () => {
  nodesBox.replaceChildren(...nodes.map((node, place) => {
    const button = make('button', { type: 'button', className: 'node' },
      make('span', { className: 'name' }), make('span', { className: 'facts' }),
      make('span', { className: 'kept' }), make('span', { className: 'ills' }), make('span', { className: 'timer' }));
    button.dataset.place = String(place);
    return button;
  }));
};

/** What was shown last at each node: only what differs is written again. */
const shownAt = new WeakMap();

const keptText = (kept) => kept.map(({ text, firm }) => `${firm ? '' : '?'}${text}`).join(' ');

const showNode = (button, place) => {
  const [mark, role] = roleOf(place);
  const facts = factsOf(place);
  const moment = momentAt(game.now);
  const kept = /^(quorum|dlock)/.test(game.about.implementation) ? moment?.kept[place] ?? [] : [];
  showTimer(button.lastElementChild, place);
  const ills = illsOf(place).map((band) => band.label).join(', ');
  const isConcerned = findings.some((finding) => finding.at === game.now && finding.nodes.includes(place));
  const key = [mark, role, facts, keptText(kept), ills, place === chosen, isConcerned].join('|');
  if (shownAt.get(button) === key) return;
  shownAt.set(button, key);
  const [name, line, cells, bad] = button.children;
  name.replaceChildren(make('strong', { textContent: `${mark} ${nodes[place].name}`.trim() }), ` ${role}`);
  line.textContent = facts;
  cells.replaceChildren(...kept.map(({ text, note, firm }) => (
    make('span', { textContent: text, title: note, className: firm ? 'firm' : '' }))));
  bad.textContent = ills;
  bad.title = ills;
  button.dataset.concerned = isConcerned ? 'yes' : 'no';
  button.dataset.role = role.split(' ')[0];
  button.setAttribute('aria-pressed', String(place === chosen));
  button.setAttribute('aria-label', [nodes[place].name, role, facts, ills].filter(Boolean).join(', '));
};

/** The node that leads, else the last. */
const leaderAt = (at) => {
  const leader = nodes.findIndex((node) => {
    const part = partAt(node, at);
    return part?.condition === UP && part.role === LEADER;
  });
  return leader < 0 ? nodes.length - 1 : leader;
};

const chooseNode = (place) => {
  if (!nodes[place]) return;
  chosen = place;
  showNodes();
};

const deedsBox = document.getElementById('deeds');
const linksBox = document.getElementById('links');
const othersBox = document.getElementById('others');
const oneWay = document.getElementById('one-way');
let shownDeeds = '';

const keyHint = (key) => (key ? ` (${key.toUpperCase()})` : '');

oneWay.addEventListener('change', () => showNodes());

const makeOthers = () => {
  const fitting = OTHERS.filter((other) => !other.locks || game.about.workload === 'locks');
  const buttons = fitting.map(({ key, name, moves }) => {
    const button = make('button', { type: 'button', textContent: name, title: name + keyHint(key) });
    button.addEventListener('click', () => move(...moves));
    return button;
  });
  const repair = make('button', { type: 'button', textContent: 'Repair all and judge', id: 'repair' });
  repair.addEventListener('click', repairAll);
  othersBox.replaceChildren(...buttons.filter((_, index) => !fitting[index].rare), repair);
  document.getElementById('rare').replaceChildren(...buttons.filter((_, index) => fitting[index].rare));
};

/** The buttons of the chosen node; made again only when one has another name, so that the focus stays. */
const showDeeds = () => {
  const cut = cutsAt(game.now);
  const isCut = (other) => cut[chosen][other] || (!oneWay.checked && cut[other][chosen]);
  const others = nodes.filter((node) => node.index !== chosen);
  const key = [chosen, ...DEEDS.map((deed) => deed.name() + !deed.isOff?.()), ...others.map((it) => isCut(it.index))].join('|');
  if (key === shownDeeds) return;
  shownDeeds = key;
  const focused = document.activeElement?.dataset?.deed;
  document.getElementById('chosen').textContent = `Node ${nodes[chosen].name}`;
  deedsBox.replaceChildren(...DEEDS.map((deed) => {
    const button = make('button', { type: 'button', textContent: deed.name(), title: deed.name() + keyHint(deed.key) });
    button.dataset.deed = deed.key;
    button.disabled = deed.isOff?.() ?? false;
    button.addEventListener('click', () => doDeed(deed));
    return button;
  }));
  linksBox.replaceChildren(...others.map(({ index, name }) => {
    const button = make('button', { type: 'button', textContent: `Cut ${nodes[chosen].name}–${name}` });
    button.dataset.deed = `cut-${index}`;
    button.setAttribute('aria-pressed', String(isCut(index)));
    button.addEventListener('click', () => cutOrMend(chosen, index, oneWay.checked));
    return button;
  }));
  if (focused) document.querySelector(`[data-deed="${focused}"]`)?.focus();
};

const showNodes = () => {
  [...nodesBox.children].forEach(showNode);
  showDeeds();
};

