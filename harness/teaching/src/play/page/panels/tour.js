// A tour is a lesson that plays its own steps and pauses at each scene. The displayed time determines the scene.
/* exported sceneTimes, isTour, isOnTour, beginTour, tourStop, tourPosition, watchStep */

/** The longest duration of the animation between two scenes, in seconds. */
const SCENE_SECONDS = 2.5;

/** @returns {number[]} */
function sceneTimes() {
  return lesson?.narration.scenes.map((scene) => scene.ms * MS) ?? [];
}

/** @returns {boolean} */
function isTour() {
  return sceneTimes().length > 0;
}

/** @returns {boolean} Whether the lesson is a tour whose run the student has not changed. */
function isOnTour() {
  return isTour() && game.repaired === null && JSON.stringify(game.steps) === JSON.stringify(game.about.steps);
}

function beginTour() {
  Object.assign(game, { steps: [...game.about.steps], wanted: sceneTimes()[0] });
}

/** @returns {number} The time of the next scene or of the final question, or infinity. */
function tourStop() {
  const stops = isOnTour() ? [...sceneTimes(), game.about.span] : [];
  return stops.find((at) => at > game.now) ?? Infinity;
}

/** @returns {{ scene: number, isReached: boolean } | null} The current or next scene, unless the run has changed. */
function tourPosition() {
  if (!isOnTour()) return null;
  const earlier = sceneTimes().slice(0, -1).filter((at) => at < game.now);
  return { scene: earlier.length, isReached: sceneTimes().includes(game.now) };
}

/** @param {number} at A time, which the run need not have reached yet. */
function jumpTo(at) {
  goTo(at);
  game.wanted = at;
}

/** Plays up to the next scene, or skips the animation if it is already running. */
function nextScene() {
  const { span } = game.about;
  const stop = Math.min(tourStop(), span);
  if (game.plays || stop === span || matchMedia('(prefers-reduced-motion: reduce)').matches) {
    jumpTo(stop);
    return;
  }
  const seconds = (stop - game.now) / (1000 * MS);
  game.speed = SPEEDS.slice(0, -1).filter((speed) => seconds / speed > SCENE_SECONDS).length;
  game.plays = true;
}

function previousScene() {
  jumpTo(sceneTimes().findLast((at) => at < game.now) ?? sceneTimes()[0]);
}

/**
 * @param {Lesson} current
 * @returns {HTMLElement[]}
 */
function watchStep(current) {
  const position = tourPosition();
  if (!position) {
    return [
      make('p', {}, 'Your run differs from the lesson. Press Play to see what happens.'),
      actionButton('Restart the lesson', () => openLesson(current, false)),
    ];
  }
  const { scenes } = current.narration;
  const { scene, isReached } = position;
  // The text is true only at the time of its scene.
  const text = isReached ? scenes[scene].text : '…';
  return [
    make('p', { className: 'scene' }, ...text.split('*').map((part, index) => (index % 2 ? make('dfn', {}, part) : part))),
    make('div', { className: 'row' },
      actionButton('Back', previousScene, { disabled: scene === 0 }),
      actionButton('Continue', nextScene, { className: 'strong' }),
      make('span', { className: 'dim' }, `${scene + 1} of ${scenes.length}`)),
  ];
}
