// The cluster at one moment: nodes on a ring, links, messages under way, and clients below.

const ringCanvas = document.getElementById('ring');
const ringPen = ringCanvas.getContext('2d');
const ringBox = document.getElementById('ring-box');
const field = { width: 0, height: 0, ratio: 1, places: [], clients: [] };

/** Each sort of message has a mark and a colour of its own. */
const MARKS = ['●', '■', '▲', '◆', '○', '□', '△', '◇'];
const MARK_COLOURS = ['accent', 'held', 'warn', 'other', 'read', 'message', 'write', 'ink'];
const kinds = new Map();
const kindsList = document.getElementById('kinds');

const kindOf = (name) => {
  if (!kinds.has(name)) {
    const place = kinds.size;
    const kind = { mark: MARKS[place % MARKS.length], colour: MARK_COLOURS[(place + 3 * Math.floor(place / MARKS.length)) % MARK_COLOURS.length] };
    kinds.set(name, kind);
    const mark = make('span', { ariaHidden: 'true', textContent: kind.mark });
    mark.style.color = `var(--${kind.colour})`;
    kindsList.append(make('li', {}, mark, ` ${name.replace(/([a-z])([A-Z])/g, '$1 $2').toLowerCase()}`));
  }
  return kinds.get(name);
};

const fitRing = () => {
  ringBox.style.setProperty('--rows', String(Math.max(3, (nodes.length >> 1) + 1)));
  const { clientWidth: width, clientHeight: height } = ringBox;
  const ratio = Math.min(3, window.devicePixelRatio || 1);
  Object.assign(field, { width, height, ratio });
  [ringCanvas.width, ringCanvas.height] = [Math.round(width * ratio), Math.round(height * ratio)];
  const card = nodesBox.firstElementChild;
  const [cardWidth, cardHeight] = card ? [card.offsetWidth, card.offsetHeight] : [0, 0];
  const [above, below] = [isNarrow.matches ? 22 : 12, 54];
  const circle = nodes.map((_, place) => {
    const turn = (place / nodes.length) * 2 * Math.PI;
    const x = Math.sin(turn);
    // A narrow screen has room for the cards only in evenly spaced rows, and nearer to its edges.
    return isNarrow.matches ? { x: Math.cbrt(x), y: Math.min(place, nodes.length - place) } : { x, y: 1 - Math.cos(turn) };
  });
  const [right, bottom] = ['x', 'y'].map((axis) => Math.max(0.5, ...circle.map((point) => point[axis])));
  const reachX = Math.min((width - cardWidth) / 2 - 6, height * 0.72);
  const reachY = height - above - below - cardHeight;
  field.places = circle.map(({ x, y }) => (
    { x: width / 2 + reachX * x / right, y: above + cardHeight / 2 + reachY * y / bottom }));
  const count = game.about?.clients ?? 0;
  field.clients = range(count).map((index) => ({ x: width * (index + 0.5) / count, y: height - 34 }));
  field.places.forEach((place, index) => {
    nodesBox.children[index].style.transform = `translate(${place.x - cardWidth / 2}px, ${place.y - cardHeight / 2}px)`;
  });
};

const ringLine = (one, other, colour, width, dash = []) => {
  ringPen.strokeStyle = colour;
  ringPen.lineWidth = width;
  ringPen.setLineDash(dash);
  ringPen.beginPath();
  ringPen.moveTo(one.x, one.y);
  ringPen.lineTo(other.x, other.y);
  ringPen.stroke();
  ringPen.setLineDash([]);
};

/** A point on the way, a little to its right: so the two directions do not meet. */
const onWay = (from, to, share) => {
  const [x, y] = [to.x - from.x, to.y - from.y];
  const far = Math.hypot(x, y) || 1;
  return { x: from.x + x * share - (y / far) * 5, y: from.y + y * share + (x / far) * 5 };
};

const ringText = (text, { x, y }, colour, font = `13px ${FONT}`) => {
  ringPen.fillStyle = colour;
  ringPen.font = font;
  ringPen.textAlign = 'center';
  ringPen.textBaseline = 'middle';
  ringPen.fillText(text, x, y);
};

const drawLinks = () => {
  const cut = cutsAt(game.now);
  const { places } = field;
  for (let one = 0; one < nodes.length; one += 1) {
    for (let other = 0; other < one; other += 1) {
      const [there, back] = [cut[one][other], cut[other][one]];
      const isCut = there || back;
      ringLine(places[one], places[other], isCut ? colours.danger : colours.line, isCut ? 1.5 : 1, isCut ? [5, 5] : []);
      // In the middle both ways are cut; one way alone is cut near its end.
      const [from, to] = there ? [places[one], places[other]] : [places[other], places[one]];
      if (isCut) ringText('✕', onWay(from, to, there && back ? 0.5 : 0.66), colours.danger, `700 16px ${FONT}`);
    }
  }
};

/** How far a lost message is drawn. */
const LOST_AT = 0.4;

const drawUnderWay = () => {
  const { now } = game;
  const { places } = field;
  const last = firstAfter(messages.sent, now);
  let drawn = 0;
  for (let index = firstFrom(messages.sent, now - messages.long - messages.usual); index < last; index += 1) {
    const [from, to] = [places[messages.from[index]], places[messages.to[index]]];
    const kind = kindOf(messages.kind[index]);
    const passed = now - messages.sent[index];
    if (messages.isLost(index)) {
      const share = passed / messages.usual;
      if (share > 1) continue;
      const isAlive = share < LOST_AT;
      ringText(isAlive ? kind.mark : '✕', onWay(from, to, Math.min(share, LOST_AT)),
        isAlive ? colours[kind.colour] : colours.danger);
      drawn += 1;
      continue;
    }
    for (const arrival of [messages.first[index], messages.second[index]]) {
      if (!(arrival >= now)) continue;
      ringText(kind.mark, onWay(from, to, passed / (arrival - messages.sent[index])), colours[kind.colour]);
      drawn += 1;
    }
  }
  ringCanvas.dataset.messages = String(drawn);
};

/** Draws the held messages as a queue on each link, with the oldest in front. */
const drawHeld = () => {
  const queued = new Map();
  for (const { from, to, text } of momentAt(game.now)?.held ?? []) {
    const ahead = queued.get(`${from} ${to}`) ?? 0;
    queued.set(`${from} ${to}`, ahead + 1);
    const { mark, colour } = kindOf(/^\w*/.exec(text)[0]);
    const place = onWay(field.places[from - 1], field.places[to - 1], Math.max(0, 0.5 - 0.04 * ahead));
    ringText(mark, place, colours[colour], `16px ${FONT}`);
  }
};

const drawClients = () => {
  const moment = momentAt(game.now);
  field.clients.forEach((place, index) => {
    const call = moment?.asks.find((one) => one.process % PROCESS_STEP === index);
    if (call) ringLine(place, field.places[call.node - 1], colours.message, 1, [2, 4]);
  });
  field.clients.forEach((place, index) => {
    const call = moment?.asks.find((one) => one.process % PROCESS_STEP === index);
    ringPen.fillStyle = colours.panel;
    ringPen.strokeStyle = colours.dim;
    ringPen.lineWidth = 1;
    ringPen.beginPath();
    ringPen.roundRect(place.x - 21, place.y - 11, 42, 20, 4);
    ringPen.fill();
    ringPen.stroke();
    ringText(`client ${index}`, place, colours.ink, `10px ${FONT}`);
    const room = field.width / field.clients.length - 8;
    const words = moment?.paused[index] ? '‖ paused' : call?.label ?? 'idle';
    ringText(words, { x: place.x, y: place.y + 21 }, colours.dim, `${room < 90 ? 9.5 : 11}px ${FONT}`);
  });
};

/** The link that is being drawn from one node to another. */
let pulled = null;

const drawRing = () => {
  ringPen.setTransform(field.ratio, 0, 0, field.ratio, 0, 0);
  ringPen.clearRect(0, 0, field.width, field.height);
  if (field.places.length === 0) return;
  drawLinks();
  drawClients();
  if (isOnTour()) showTraffic();
  else drawUnderWay();
  drawHeld();
  if (pulled) ringLine(field.places[pulled.from], pulled.to, colours.danger, 3, [8, 5]);
};

