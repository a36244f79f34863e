// Scenario files: a new run, a lesson, a file of the reader's, a link.

const told = document.getElementById('told');
const lessonsBox = document.getElementById('lessons');
const patternBox = document.getElementById('pattern');
const countBox = document.getElementById('count');
const askersBox = document.getElementById('askers');
const seedBox = document.getElementById('seed');
const picker = document.getElementById('file');

/** Links and disks so slow that messages can be followed, and no election times out for it. */
const TIMING = `
[timing]
latency = ["2ms", "6ms"]
client-latency = ["1ms", "3ms"]
sync = ["1ms", "2ms"]
`;
/** A new run is shown from here on: by then there is a leader. */
const FIRST_SIGHT = 700 * MS;

/** What to try in a run that is no lesson. */
const hint = () => {
  if (game.steps.length > 0) return 'Drag from one node to another to cut a link, or start a lesson.';
  const whom = game.about.implementation.startsWith('quorum') ? 'a node' : 'the leader';
  return `Crash ${whom}: select the node, then press “Crash”.`;
};

let lesson = null;

const isSolved = (name) => { try { return localStorage.getItem(`solved ${name}`) === 'yes'; } catch { return false; } };

const noteSolved = () => {
  if (!lesson || isSolved(lesson.name)) return;
  try { localStorage.setItem(`solved ${lesson.name}`, 'yes'); } catch { /* it is not remembered */ }
  showLessons();
};

const showLessons = () => {
  lessonsBox.replaceChildren(new Option('Free play (or choose a lesson)', ''), ...menu.lessons.map((one, index) => (
    new Option(`${index + 1}. ${one.title} (${one.pattern})${isSolved(one.name) ? ' ✓' : ''}`, one.name))));
  lessonsBox.value = lesson?.name ?? '';
  document.getElementById('setup').hidden = lesson !== null;
};

/** What was done is shown in so many seconds, or a little less. */
const SHOWN_IN = 20;

/** The slowest speed at which `span` takes no longer than that. */
const speedFor = (span) => {
  const found = SPEEDS.findIndex((speed) => span / 1e9 / speed <= SHOWN_IN);
  return found < 0 ? SPEEDS.length - 1 : found;
};

/** Begins the run that `file` describes, with its steps or without. */
const openFile = async (file, { withSteps, asLesson = null }) => {
  const about = await ask({ ask: 'open', file });
  if (asLesson !== lesson || !withSteps) resetPrediction();
  lesson = asLesson;
  const steps = withSteps ? about.steps : [];
  Object.assign(game, {
    about, turn: game.turn + 1, steps, now: 0, seen: { at: 0, steps: 0 },
    repaired: null, plays: withSteps || !lesson, moves: [], wantsIdle: false,
    wanted: lesson ? about.steps[0].at : Math.min(FIRST_SIGHT, steps[0]?.at ?? Infinity),
    ends: withSteps && about.repairs ? about.span : null, wantsEvent: false, wantsRepair: false,
  });
  if (about.steps.length > 0) game.speed = speedFor(about.span - about.steps[0].at);
  if (isTour()) beginTour();
  game.announced.clear();
  complain('');
  beginRun(about.nodes);
  makeRows(about.clients, about.workload === 'locks');
  kinds.clear();
  kindsList.replaceChildren();
  makeNodes();
  makeOthers();
  chooseNode(about.nodes - 1);
  size.width = 0;
  fit();
  fitRing();
  patternBox.value = about.implementation;
  countBox.value = String(about.nodes);
  askersBox.value = String(about.clients);
  seedBox.value = about.seed;
  document.getElementById('summary').textContent = about.summary;
  onSteps();
  showLessons();
  pump();
};

const openLesson = async (one, withSteps) => {
  history.replaceState(null, '', `#lesson=${one.name}`);
  await openFile(one.file, { withSteps, asLesson: one }).catch((error) => complain(error.message));
};

const openNew = async () => {
  history.replaceState(null, '', ' ');
  const seed = seedBox.value.trim() || '1';
  const head = [
    'scenario = "playground"', `implementation = "${patternBox.value}"`, `nodes = ${countBox.value}`,
    `clients = ${askersBox.value}`, `seed = "${seed.replace(/["\\]/g, '')}"`, 'warm-up = "0s"', 'recovery = false',
  ];
  await openFile(`${head.join('\n')}\n${TIMING}`, { withSteps: false }).catch((error) => complain(error.message));
};

const say = (text) => { told.textContent = text; };

/** How the run ends that is looked at. */
const end = () => {
  const isRepaired = game.repaired !== null;
  return { at: Math.round(isRepaired ? game.repaired : game.now), repaired: isRepaired };
};

const saved = () => ask({ ask: 'save', file: fileText(), end: end() });

const save = async () => {
  game.plays = false;
  const { file, hash } = await saved();
  const link = make('a', { href: URL.createObjectURL(new Blob([file], { type: 'application/toml' })), download: 'scenario.toml' });
  link.click();
  say(`Saved with event-log hash ${hash}. To replay the run: cargo xtask conformance --scenario-file scenario.toml`);
  Object.assign(told.dataset, { file, hash });
};

const through = async (bytes, stream) => (
  new Uint8Array(await new Response(new Blob([bytes]).stream().pipeThrough(stream)).arrayBuffer()));

/** A scenario file as the end of a link. */
const packed = async (file) => {
  const bytes = await through(new TextEncoder().encode(file), new CompressionStream('deflate-raw'));
  return btoa(String.fromCharCode(...bytes)).replaceAll('+', '-').replaceAll('/', '_').replaceAll('=', '');
};

const unpacked = async (text) => {
  try {
    const bytes = Uint8Array.from(atob(text.replaceAll('-', '+').replaceAll('_', '/')), (char) => char.charCodeAt(0));
    return new TextDecoder().decode(await through(bytes, new DecompressionStream('deflate-raw')));
  } catch {
    throw new Error('it is incomplete or has been altered');
  }
};

const share = async () => {
  game.plays = false;
  const { file } = await saved();
  history.replaceState(null, '', `#run=${await packed(file)}`);
  try {
    await navigator.clipboard.writeText(location.href);
    say('Link copied.');
  } catch {
    say('Copy the link from the address bar.');
  }
};

/** Shows the report page of the run, in a tab of its own. */
const explain = async () => {
  game.plays = false;
  const tab = window.open('', '_blank');
  const { page } = await ask({ ask: 'explain', file: fileText(), end: end() });
  const url = URL.createObjectURL(new Blob([page], { type: 'text/html' }));
  if (tab) tab.location = url;
  else say('The browser blocked the new tab. Allow pop-ups for this page.');
};

/** What the address says is to be opened; a new run if it says nothing. */
const openAddress = async () => {
  const [, kind, text] = /^#(lesson|run)=(.+)$/.exec(location.hash) ?? [];
  const known = menu.lessons.find((one) => one.name === text);
  if (kind === 'lesson' && known) {
    await openLesson(known, false);
    return;
  }
  try {
    if (kind === 'run') {
      await openFile(await unpacked(text), { withSteps: true });
      return;
    }
  } catch (error) {
    await openNew();
    complain(`The link cannot be read: ${error.message}`);
    return;
  }
  await openNew();
};

const FILES = {
  undo,
  quiet: toggleQuiet,
  again: () => (lesson ? openLesson(lesson, false) : openFile(game.about.head, { withSteps: false })),
  solution: () => openLesson(lesson, true),
  save,
  share,
  explain,
  open: () => picker.click(),
};

const startFiles = () => {
  patternBox.append(...menu.implementations.map((one) => new Option(one.name, one.name)));
  countBox.append(...range(5).map((index) => new Option(String(index + 3))));
  askersBox.append(...range(8).map((index) => new Option(String(index + 1))));
  [patternBox.value, countBox.value, askersBox.value, seedBox.value] = ['raft', '5', '3', '1'];
  for (const box of [patternBox, countBox, askersBox, seedBox]) box.addEventListener('change', openNew);
  lessonsBox.addEventListener('change', () => {
    const one = menu.lessons.find(({ name }) => name === lessonsBox.value);
    if (one) openLesson(one, false);
    else openNew();
  });
  addEventListener('hashchange', openAddress);
  picker.addEventListener('change', async () => {
    const [file] = picker.files;
    if (!file) return;
    await openFile(await file.text(), { withSteps: true }).catch((error) => complain(`${file.name}: ${error.message}`));
    picker.value = '';
  });
};

