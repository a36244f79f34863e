// Time: what is looked at, how far the run was played, and when more of it is asked for.

/** Virtual seconds in a second. */
const SPEEDS = [1 / 1000, 1 / 500, 1 / 200, 1 / 100, 1 / 50, 1 / 20, 1 / 10, 1 / 4, 1, 4];
const USUAL_SPEED = 4;
/** So much of a second is known before it is shown, so that no frame waits for an answer. */
const AHEAD = 0.12;
/** The next event is looked for within this time. */
const QUIET = 500 * MS;

const game = {
  /** What the scenario file says of the run, and its text without steps. */
  about: null,
  /** What was done, and will be, in the words of the file; `at` in nanoseconds. */
  steps: [],
  /** What is looked at. */
  now: 0,
  /** How far the run was played. */
  seen: { at: 0, steps: 0 },
  /** When all was repaired, if it was: then the run is over. */
  repaired: null,
  plays: false,
  speed: USUAL_SPEED,
  /** What is to be done as soon as the last question is answered. */
  moves: [],
  /** Until when to play at least. */
  wanted: 0,
  /** When the file repairs all, if it does: then the run plays up to there, and is repaired. */
  ends: null,
  wantsEvent: false,
  wantsIdle: false,
  wantsRepair: false,
  /** The guarantees at whose breach time has stopped. */
  announced: new Set(),
  /** Grows when another run begins, or another turn is taken: then older answers are void. */
  turn: 0,
};

const speed = () => SPEEDS[game.speed];
const isLatest = () => game.now >= game.seen.at;

const stepText = ({ at, ...fields }) => {
  const lines = Object.entries(fields).map(([name, value]) => `${name} = ${JSON.stringify(value)}`);
  return `\n[[step]]\nat = "${at}ns"\n${lines.join('\n')}\n`;
};

const fileText = () => game.about.head + game.steps.map(stepText).join('');

/** The time at which the run pauses: for a lesson's next instruction, or where a run in quiet mode was saved. */
const nextStop = () => {
  const { about, now } = game;
  if (game.ends !== null) return Infinity;
  if (isTour()) return lessonStop();
  if (lesson) return game.steps.at(-1)?.at > now && now < about.span ? about.span : lessonStop();
  return now < about.span && about.steps.some((step) => step.do === 'hold-messages') ? about.span : Infinity;
};

/** How far to play next, if at all. */
const nextUntil = () => {
  const { seen, steps } = game;
  if (!game.about || game.repaired !== null) return null;
  if (steps[seen.steps]?.at <= seen.at) return { time: seen.at };
  if (seen.at < game.wanted) return { time: game.wanted };
  if (game.wantsRepair || (game.ends !== null && seen.at >= game.ends)) return { repaired: seen.at };
  if (game.wantsEvent) return { event: seen.at + QUIET };
  if (game.wantsIdle) return { idle: seen.at + QUIET };
  const ahead = AHEAD * 1e9 * speed();
  if (moments.length === 0) return { time: 0 };
  const next = Math.min(Math.round(seen.at + ahead), game.ends ?? Infinity, nextStop());
  return game.plays && next > seen.at && seen.at - game.now < ahead ? { time: next } : null;
};

/** Makes what was asked for, now: what the file had for later is not done. */
const makeMoves = () => {
  if (game.moves.length === 0) return;
  const { at, steps } = game.seen;
  game.steps.length = steps;
  game.steps.push(...game.moves.map((fields) => ({ at, ...fields })));
  game.moves = [];
  game.ends = null;
  onSteps();
  resumeLesson();
};

let isAsking = false;
let inspected = '';

/** Fetches the exact logs and timers if the run is paused between two replies. */
const inspect = async () => {
  const { turn } = game;
  const at = Math.round(game.now);
  if (game.plays || isAsking || isLatest() || at > (game.repaired ?? Infinity)) return;
  if (momentAt(at)?.at === at || inspected === `${turn} ${at}`) return;
  inspected = `${turn} ${at}`;
  game.now = at;
  isAsking = true;
  try {
    const seen = { at, steps: game.steps.filter((step) => step.at <= at).length };
    const answer = await ask({ ask: 'play', file: fileText(), seen, until: { time: at } });
    if (turn === game.turn) addMoment(answer);
  } catch (error) {
    complain(error.message);
  } finally {
    isAsking = false;
  }
};

/** Asks for what is needed next, one question at a time. */
const pump = async () => {
  while (!isAsking) {
    makeMoves();
    const until = nextUntil();
    if (!until) return;
    const { turn } = game;
    isAsking = true;
    try {
      const answer = await ask({ ask: 'play', file: fileText(), seen: game.seen, until });
      if (turn === game.turn) takeIn(answer, until);
    } catch (error) {
      if (turn === game.turn) giveUp(error);
    } finally {
      isAsking = false;
    }
  }
};

const takeIn = (answer, until) => {
  const { at } = game.seen;
  addPiece(answer);
  if (at === 0) chooseNode(leaderAt(answer.now));
  game.seen = { at: answer.now, steps: answer.steps };
  if (until.time === game.wanted) game.now = answer.now;
  if (until.repaired !== undefined) {
    game.repaired = at;
    game.wantsRepair = false;
    game.plays = true;
  }
  if (until.idle !== undefined) {
    game.wantsIdle = false;
    game.now = answer.now;
  }
  if (until.event !== undefined) {
    game.wantsEvent = false;
    game.now = answer.now;
  }
};

/** What cannot be done is not kept among the steps. */
const giveUp = (error) => {
  complain(error.message);
  game.steps.length = Math.min(game.steps.length, game.seen.steps);
  Object.assign(game, { plays: false, wanted: 0, wantsEvent: false, wantsIdle: false, wantsRepair: false });
  onSteps();
};

/** Goes on from `at` with these steps: what was known of later is forgotten. */
const restartAt = (at, steps) => {
  game.turn += 1;
  game.steps = steps;
  game.seen = { at, steps: steps.filter((step) => step.at <= at).length };
  Object.assign(game, { now: at, plays: false, repaired: null, wanted: 0, ends: null, moves: [] });
  Object.assign(game, { wantsEvent: false, wantsIdle: false, wantsRepair: false });
  // What the boot said is told again.
  forgetAfter(at === 0 && game.seen.steps === 0 ? -1 : at);
  for (const one of game.announced) if (!findings.some((it) => it.guarantee === one)) game.announced.delete(one);
};

/** What is looked at becomes the latest moment. */
const turnHere = () => {
  if (isLatest() && game.repaired === null) return;
  const at = Math.round(Math.min(game.now, game.repaired ?? Infinity));
  const { plays } = game;
  restartAt(at, game.steps.filter((step) => step.at <= at));
  game.plays = plays;
};

const goTo = (at) => {
  game.plays = false;
  game.now = clamp(at, 0, game.seen.at);
};

/** So many messages at most are under way when one is sent. */
const NEAR = 200;

/** The time of the next event that is known, or of the last one before. */
const eventFrom = (way) => {
  const { now } = game;
  const place = firstAfter(messages.sent, now);
  const near = [...messages.sent.slice(Math.max(0, place - NEAR), place + 1),
    ...messages.first.slice(Math.max(0, place - NEAR), place + 1)];
  for (const node of nodes) {
    const part = firstAfter(node.begins, now);
    near.push(node.begins[part], node.begins[part - 1], node.begins[part - 2]);
  }
  const known = near.filter((at) => at <= game.seen.at && (way > 0 ? at > now : at < now));
  return known.length === 0 ? null : way > 0 ? Math.min(...known) : Math.max(...known);
};

/** Whether time is to stop when `guarantee` breaks: in a file with a goal, only where that is the goal. */
const isAwaited = (guarantee) => (
  !game.announced.has(guarantee) && (game.about.breaks ?? guarantee) === guarantee);

/** Lets `passed` milliseconds of the reader's time pass. */
const tick = (passed) => {
  if (!game.plays) return;
  const stop = nextStop();
  game.now = Math.min(game.seen.at, stop, game.now + passed * MS * speed());
  if (game.now === stop) game.plays = false;
  const found = (!lesson || lessonProgress(false).deviates) && findings.find((finding) => finding.at <= game.now && isAwaited(finding.guarantee));
  if (found) {
    game.announced.add(found.guarantee);
    goTo(found.at);
  }
  if (game.repaired !== null && isLatest()) game.plays = false;
};

const TIMES = {
  play: () => {
    game.plays = !game.plays;
  },
  begin: () => goTo(0),
  latest: () => goTo(game.seen.at),
  back: () => goTo(eventFrom(-1) ?? 0),
  event: () => {
    const next = eventFrom(1);
    if (next !== null) {
      goTo(next);
      return;
    }
    game.plays = false;
    game.now = game.seen.at;
    game.wantsEvent = true;
  },
  slower: () => { game.speed = clamp(game.speed - 1, 0, SPEEDS.length - 1); },
  faster: () => { game.speed = clamp(game.speed + 1, 0, SPEEDS.length - 1); },
};

