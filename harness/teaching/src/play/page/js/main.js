// One frame after the other.

const playButton = document.querySelector('[data-do=play]');
const clock = document.getElementById('clock');
const speedBox = document.getElementById('speed');
const diagramBox = document.getElementById('diagram-box');

/** So much of a second of the reader's time fits the diagram. */
const WINDOW = 6;
/** How the last second of frames went. */
const pace = { frames: 0, since: 0, work: 0, sent: 0 };

/** While time passes, what is read and the diagram of seconds change so often; messages move in every frame. */
const WORDS_EVERY = 66;
let drawnAt = 0;

const redraw = () => {
  drawnAt = performance.now();
  if (!diagramBox.open || nodes.length === 0) return;
  const span = WINDOW * 1e9 * speed();
  view.cursor = game.now;
  view.until = Math.max(game.plays ? game.now : Math.min(game.now + span / 4, game.seen.at), span);
  view.from = view.until - span;
  draw();
  show();
};

const speedWords = () => {
  const factor = speed();
  return factor >= 1 ? `${factor}×` : `1/${Math.round(1 / factor)}×`;
};

const showTime = () => {
  const words = game.plays ? 'Pause' : 'Play';
  if (playButton.textContent !== words) playButton.textContent = words;
  clock.textContent = millis(game.now).replace(/\d\d ms$/, ' ms');
  speedBox.textContent = speedWords();
  timeBar.max = String(Math.max(game.seen.at, 1));
  timeBar.value = String(game.now);
  timeBar.setAttribute('aria-valuetext', clock.textContent);
};

/** Tells how many frames there are in a second, how many milliseconds each costs, and how many messages are shown. */
const countFrame = (at) => {
  pace.frames += 1;
  pace.work += performance.now() - at;
  if (at - pace.since < 1000) return;
  const { dataset } = document.documentElement;
  dataset.frames = String(Math.round(pace.frames * 1000 / (at - pace.since)));
  dataset.work = (pace.work / pace.frames).toFixed(1);
  const sent = firstAfter(messages.sent, game.now);
  dataset.sent = String(Math.round((sent - pace.sent) * 1000 / (at - pace.since)));
  Object.assign(pace, { frames: 0, since: at, work: 0, sent });
};

let before = performance.now();
let drawn = '';

/** Draws what has changed since the last frame. */
const drawFrame = () => {
  const key = [game.now, game.turn, payload.end, moments.length, game.speed, findings.length, diagramBox.open].join();
  if (key === drawn && !pulled) return;
  drawRing();
  if (game.plays && performance.now() - drawnAt < WORDS_EVERY) return;
  showNodes();
  showLogs();
  showLocks();
  showAlarm();
  redraw();
  drawn = key;
};

const frame = (due) => {
  const at = performance.now();
  // After a long absence the run does not catch up.
  tick(Math.min(due - before, 100));
  before = due;
  if (game.about) {
    pump();
    inspect();
    showLesson();
    showQuiet();
    showTime();
    showVerdict();
    showGoal();
    showHash();
    drawFrame();
    const isBusy = isAsking || game.moves.length > 0;
    document.documentElement.dataset.idle = game.plays || isBusy ? 'no' : 'yes';
  }
  countFrame(at);
  requestAnimationFrame(frame);
};

readColours();
startFiles();
startInput();
new ResizeObserver(() => {
  if (!game.about) return;
  fit();
  fitRing();
  drawn = '';
}).observe(ringBox);
document.documentElement.addEventListener('theme', () => {
  readColours();
  drawn = '';
});
openAddress().then(() => {
  document.documentElement.dataset.ready = 'yes';
  requestAnimationFrame(frame);
});
