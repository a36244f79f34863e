// What a reader does to the cluster, in the words of scenario files.

/** How much a disk is slowed, and how much too fast a skewed clock runs. */
const SLOW = '50ms';
const FAST_PPM = 100_000;

/** The node that was chosen, by its place. */
let chosen = 0;

const isPlayedOn = () => game.plays && game.repaired === null && game.seen.at - game.now < 2 * AHEAD * 1e9 * speed();

/** Makes moves now. While time passes that is at the latest moment, a blink ahead of what is seen. */
const move = (...moves) => {
  if (!isPlayedOn()) turnHere();
  game.moves.push(...moves);
  pump();
};

const conditionOf = (place) => partAt(nodes[place], game.now)?.condition ?? UP;

/** The bands at `now` that touch a node and say what is wrong with its clock or disk. */
const illsOf = (place) => bands.filter((band) => (
  band.kind === 'node' && band.nodes[0][0] === place && !stopsNode(band)
  && band.from < band.until && band.from <= game.now && band.until >= Math.min(game.now, game.seen.at)));

/** Whether nothing that `from` sends reaches `to`. */
const cutsAt = (at) => {
  const cut = nodes.map(() => nodes.map(() => false));
  for (const band of linkBands) {
    if (band.from > at || band.until < at || (band.until === at && at < payload.end)) continue;
    if (band.kind === 'one-way') {
      for (const from of band.nodes[0]) for (const to of band.nodes[1]) cut[from][to] = from !== to;
    } else if (band.kind === 'between') {
      band.nodes.forEach((side, one) => band.nodes.forEach((other, two) => {
        if (one !== two) for (const from of side) for (const to of other) cut[from][to] = true;
      }));
    }
  }
  return cut;
};

const number = (place) => place + 1;

/** Cuts the way from one node to another, or both ways; mends what is cut. */
const cutOrMend = (from, to, oneWay) => {
  const cut = cutsAt(game.now);
  const ways = oneWay ? [[from, to]] : [[from, to], [to, from]];
  if (!ways.every(([one, other]) => cut[one][other])) {
    move(oneWay ? { do: 'cut', from: [number(from)], to: [number(to)] }
      : { do: 'partition', groups: [[number(from)], [number(to)]] });
    return;
  }
  // A file can end all cuts at once only: the others are made again.
  for (const [one, other] of ways) cut[one][other] = false;
  const left = cut.flatMap((row, one) => {
    const others = range(row.length).filter((other) => row[other]);
    return others.length === 0 ? [] : [{ do: 'cut', from: [number(one)], to: others.map(number) }];
  });
  move({ do: 'heal' }, ...left);
};

/** What can be done to the chosen node: its key, its name at present, and the move. */
const DEEDS = [
  {
    key: 'c',
    name: () => (conditionOf(chosen) === DOWN ? 'Restart' : 'Crash'),
    move: () => ({ do: conditionOf(chosen) === DOWN ? 'restart' : 'crash' }),
  },
  {
    key: 'p',
    name: () => (conditionOf(chosen) === PAUSED ? 'Resume' : 'Pause'),
    isOff: () => conditionOf(chosen) === DOWN,
    move: () => ({ do: conditionOf(chosen) === PAUSED ? 'resume' : 'pause' }),
  },
  { key: 'w', name: () => 'Wipe disk', move: () => ({ do: 'wipe' }) },
  {
    key: 's',
    name: () => (isIll('disk') ? 'Repair disk' : 'Slow disk'),
    move: () => (isIll('disk') ? { do: 'disk' } : { do: 'disk', slow: SLOW }),
  },
  {
    key: 'k',
    name: () => (isIll('clock') ? 'Reset clock' : 'Fast clock'),
    move: () => (isIll('clock') ? { do: 'clock' } : { do: 'clock', 'drift-ppm': FAST_PPM, 'jump-ms': 2000 }),
  },
];

const isIll = (what) => illsOf(chosen).some((band) => band.label.startsWith(what));

const doDeed = (deed) => {
  if (deed.isOff?.()) return;
  const { do: name, ...more } = deed.move();
  move({ do: name, node: number(chosen), ...more });
};

/** What can be done to all. */
const OTHERS = [
  { key: 'h', name: 'Heal all cuts', moves: [{ do: 'heal' }] },
  { name: 'Lose 1 message in 5', moves: [{ do: 'links', 'loss-ppm': 200_000 }] },
  { name: 'Stop message loss', moves: [{ do: 'links' }] },
  { name: 'Power loss', moves: [{ do: 'power-loss' }] },
  { name: 'Restart all', moves: [{ do: 'restart' }] },
  { name: 'Pause a lock holder', locks: true, moves: [{ do: 'pause-client', holding: true, for: '900ms' }] },
  { name: 'Crash a client', moves: [{ do: 'crash-client' }] },
];

const repairAll = () => {
  if (game.repaired !== null) return;
  turnHere();
  game.wantsRepair = true;
  pump();
};

/** Takes the last step back: the run goes on from there as if it had not been made. */
const undo = () => {
  const last = game.steps[game.seen.steps - 1];
  if (!last) return;
  const steps = game.steps.slice(0, game.seen.steps - 1);
  restartAt(Math.max(0, last.at - 1), steps);
  game.wanted = last.at;
  onSteps();
  pump();
};

const names = (list) => [list].flat().map((one) => (Number.isInteger(one) ? `n${one}` : one)).join(' ');

/** A step in a few words. */
const stepWords = ({ do: name, at: _, node, from, to, groups, ...more }) => {
  const rest = Object.entries(more).map(([field, value]) => (value === true ? field : `${field} ${value}`));
  const place = groups ? groups.map(names).join(' ∤ ') : from ? `${names(from)} ↛ ${names(to)}` : names(node ?? []);
  return [name.replaceAll('-', ' '), place, rest.join(', ')].filter(Boolean).join(' ');
};

