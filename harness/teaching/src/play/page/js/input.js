// Keys, buttons and the pointer.

const timeBar = document.getElementById('time');

/** What a button or a key does; what goes wrong is told. */
const act = async (name) => {
  complain('');
  try {
    await (TIMES[name] ?? FILES[name])();
  } catch (error) {
    complain(error.message);
  }
  pump();
};

const KEYS = {
  ' ': 'play', ArrowLeft: 'back', ArrowRight: 'event', Home: 'begin', End: 'latest',
  '-': 'slower', '+': 'faster', '=': 'faster', u: 'undo', q: 'quiet',
};

const onKey = (event) => {
  if (event.ctrlKey || event.metaKey || event.altKey) return;
  const { target } = event;
  if (target.matches('input:not([type=checkbox]), select')) return;
  if (event.key === ' ' && target.matches('button, summary, input')) return;
  const key = event.key.length === 1 ? event.key.toLowerCase() : event.key;
  // With Shift the key above the letters says something else, but its code is the same.
  const digit = Number(/^Digit([1-9])$/.exec(event.code)?.[1] ?? key);
  const deed = DEEDS.find((one) => one.key === key);
  const other = OTHERS.find((one) => one.key === key);
  if (nodes[digit - 1]) {
    if (!event.shiftKey) chooseNode(digit - 1);
    else if (digit - 1 !== chosen) cutOrMend(chosen, digit - 1, oneWay.checked);
  } else if (deed) doDeed(deed);
  else if (other) move(...other.moves);
  else if (KEYS[key]) act(KEYS[key]);
  else return;
  event.preventDefault();
};

const placeIn = (event) => {
  const box = ringBox.getBoundingClientRect();
  return { x: event.clientX - box.left, y: event.clientY - box.top };
};

/** The node whose card is at a place of the screen. */
const nodeAt = ({ clientX, clientY }) => {
  const card = document.elementsFromPoint(clientX, clientY).find((one) => one.matches('.node'));
  return card ? Number(card.dataset.place) : -1;
};

const startPulling = (event) => {
  const from = nodeAt(event);
  if (from < 0 || event.button !== 0) return;
  const begin = placeIn(event);
  const onMove = (moved) => {
    const to = placeIn(moved);
    if (pulled || Math.hypot(to.x - begin.x, to.y - begin.y) > 8) pulled = { from, to };
  };
  const onEnd = (ended) => {
    removeEventListener('pointermove', onMove);
    removeEventListener('pointerup', onEnd);
    removeEventListener('pointercancel', onEnd);
    const to = nodeAt(ended);
    if (pulled && ended.type === 'pointerup' && to >= 0 && to !== from) cutOrMend(from, to, oneWay.checked || ended.shiftKey);
    pulled = null;
  };
  addEventListener('pointermove', onMove);
  addEventListener('pointerup', onEnd);
  addEventListener('pointercancel', onEnd);
};

const startInput = () => {
  addEventListener('keydown', onKey);
  // After a click the space bar is to play, not to press the same button again.
  addEventListener('click', (event) => { if (event.detail > 0) event.target.closest('button')?.blur(); });
  ringBox.addEventListener('pointerdown', startPulling);
  nodesBox.addEventListener('click', (event) => {
    const card = event.target.closest('.node');
    if (card) chooseNode(Number(card.dataset.place));
  });
  for (const button of document.querySelectorAll('[data-do]')) {
    button.addEventListener('click', () => act(button.dataset.do));
  }
  timeBar.addEventListener('input', () => goTo(Number(timeBar.value)));
  canvas.addEventListener('pointerdown', (event) => {
    const x = event.clientX - canvas.getBoundingClientRect().left;
    if (x >= GUTTER) goTo(timeOf(x));
  });
};

