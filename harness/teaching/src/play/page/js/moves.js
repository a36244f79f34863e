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

const isActive = (band, at) => band.open || at < band.until;

/** The bands at `now` that touch a node and say what is wrong with its clock or disk. */
const illsOf = (place) => bands.filter((band) => (
  band.kind === 'node' && band.nodes[0][0] === place && !stopsNode(band)
  && band.from <= game.now && isActive(band, game.now)));

/** Whether nothing that `from` sends reaches `to`. */
const cutsAt = (at) => {
  const cut = nodes.map(() => nodes.map(() => false));
  for (const band of linkBands) {
    if (band.from > at || !isActive(band, at)) continue;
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

/** The selected node and the next nodes on the ring: half of the cluster, rounded down, but at least two. */
const neighbours = () => range(Math.max(2, nodes.length >> 1)).map((offset) => number((chosen + offset) % nodes.length));

const splitOff = (side) => (
  { do: 'partition', groups: [side, range(nodes.length).map(number).filter((node) => !side.includes(node))] });

/** What can be done to the chosen node: its key, its name at present, and the move. */
const DEEDS = [
  {
    key: 'c',
    name: () => (conditionOf(chosen) === DOWN ? 'Restart' : 'Crash'),
    move: () => ({ do: conditionOf(chosen) === DOWN ? 'restart' : 'crash' }),
  },
  {
    key: 'p',
    name: () => (conditionOf(chosen) === PAUSED ? 'Resume' : 'Pause node'),
    isOff: () => conditionOf(chosen) === DOWN,
    move: () => ({ do: conditionOf(chosen) === PAUSED ? 'resume' : 'pause' }),
  },
  { key: 'i', name: () => 'Isolate', move: () => splitOff([number(chosen)]) },
  {
    key: 'x',
    name: () => `Split off ${names(neighbours())}`,
    isOff: () => nodes.length < 3,
    move: () => splitOff(neighbours()),
  },
  { key: 'w', name: () => 'Wipe disk', move: () => ({ do: 'wipe' }) },
  {
    key: 'd',
    name: () => (isIll('disk: stalled') ? 'Repair disk' : 'Stall disk'),
    move: () => (isIll('disk: stalled') ? { do: 'disk' } : { do: 'disk', stalled: true }),
  },
  {
    key: 's',
    name: () => (isIll('disk: slow') ? 'Repair disk' : 'Slow disk'),
    move: () => (isIll('disk: slow') ? { do: 'disk' } : { do: 'disk', slow: SLOW }),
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
  move({ do: name, ...(more.groups ? {} : { node: number(chosen) }), ...more });
};

/** What can be done to all. */
const OTHERS = [
  { key: 'h', name: 'Heal all cuts', moves: [{ do: 'heal' }] },
  { name: 'Lose 1 message in 5', rare: true, moves: [{ do: 'links', 'loss-ppm': 200_000 }] },
  { name: 'Stop message loss', rare: true, moves: [{ do: 'links' }] },
  { name: 'Power loss', rare: true, moves: [{ do: 'power-loss' }] },
  { name: 'Restart all', moves: [{ do: 'restart', node: 'all' }] },
  { name: 'Pause a lock holder', locks: true, moves: [{ do: 'pause-client', holding: true, for: '900ms' }] },
  { name: 'Crash a client', rare: true, moves: [{ do: 'crash-client' }] },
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
  // Some buttons make several steps, so all steps of that moment are undone.
  const steps = game.steps.filter((step) => step.at < last.at);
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

