// The three steps of a lesson: predict, do and explain. A tour has watch, predict and explain.
/* exported resetPrediction, lessonStop, resumeLesson, showLesson */

const LESSON_STEPS = ['Predict', 'Do', 'Explain'];
const TOUR_STEPS = ['Watch', 'Predict', 'Explain'];

/** @type {number | null} The index of the student's choice. */
let prediction = null;

function resetPrediction() {
  prediction = null;
}

/** @returns {number} The time at which the run pauses for the next instruction, or infinity. */
function lessonStop() {
  if (isTour()) return tourStop();
  return lesson ? lessonProgress(lesson.narration.exact).until : Infinity;
}

/** Lets time pass if the student's latest step has completed an instruction. */
function resumeLesson() {
  if (lessonStop() < Infinity && !isQuiet() && !game.wantsIdle) game.plays = true;
}

/**
 * @param {Narration} narration
 * @returns {HTMLElement[]}
 */
function predictStep({ question, choices }) {
  const buttons = choices.map((choice, index) => actionButton(choice, () => { prediction = index; }));
  return [make('p', {}, question), make('div', { className: 'choices' }, ...buttons)];
}

/**
 * @param {Narration} narration
 * @param {Progress} progress
 * @returns {HTMLElement[]}
 */
function doStep({ stages }, { stage, phase, deviates }) {
  if (phase === 'over') return [make('p', {}, 'This run has not shown the result. Press Play to continue, or start again.')];
  const parts = stages[stage][phase].split(/[[\]]/).map((part, index) => (index % 2 ? make('kbd', {}, part) : part));
  const count = stages.length > 1 ? `${stage + 1} of ${stages.length}. ` : '';
  return [
    make('p', {}, make('span', { className: 'dim' }, count), ...parts),
    make('p', { className: 'hint' },
      deviates ? 'Your run differs from the lesson. Press Play to see what happens, or undo, or start again.' : ''),
  ];
}

/**
 * @param {Lesson} current
 * @returns {HTMLElement[]}
 */
function explainStep(current) {
  const { choices, answer, reason, guide } = current.narration;
  const next = menu.lessons.at(menu.lessons.indexOf(current) + 1);
  const isRight = prediction === answer;
  const mistake = prediction === null ? '' : `You predicted “${choices[prediction]}”. `;
  const result = isRight ? '✓ You predicted correctly' : `${mistake}The answer`;
  return [
    make('p', {}, make('strong', { className: isRight ? 'held' : 'open' }, `${result}: “${choices[answer]}”. `), reason),
    make('p', { className: 'hint' },
      lessonProgress(true).deviates ? 'You reached the goal in your own way. This text describes the solution.' : ''),
    make('div', { className: 'row' },
      actionButton('Next', () => (next ? openLesson(next, false) : openNew()),
        { className: 'strong', title: next?.title ?? 'Free play' }),
      make('a', { href: `../guide/${guide}`, target: '_blank' }, 'Read more in the guide')),
  ];
}

/**
 * @param {Narration} narration
 * @param {Progress} progress
 * @returns {boolean}
 */
function isComplete({ exact }, { phase, deviates }) {
  return isGoalMet() && (deviates ? !exact : phase === 'over');
}

/**
 * @param {Narration} narration
 * @param {Progress} progress
 * @returns {string}
 */
function currentStep(narration, progress) {
  if (isTour()) {
    if (!isOnTour() || game.now < game.about.span) return 'Watch';
    return prediction === null ? 'Predict' : 'Explain';
  }
  if (isComplete(narration, progress)) return 'Explain';
  return prediction !== null || game.steps.length > 0 ? 'Do' : 'Predict';
}

function showLesson() {
  const box = byId('lesson');
  const current = lesson;
  for (const id of ['lesson', 'lesson-steps']) byId(id).hidden = !current;
  byId('solution').hidden = !current || isTour();
  byId('game').classList.toggle('tour', isOnTour());
  if (!current) return;
  const { narration } = current;
  const progress = lessonProgress(narration.exact);
  const step = currentStep(narration, progress);
  const steps = isTour() ? TOUR_STEPS : LESSON_STEPS;
  render(byId('lesson-steps'), [steps, step], () => steps.map((name) => (
    make('li', name === step ? { 'aria-current': 'step' } : {}, name))));
  render(box, [current.name, step, isTour() ? tourPosition() : progress], () => {
    box.dataset.step = step;
    if (step === 'Watch') return watchStep(current);
    if (step === 'Predict') return predictStep(narration);
    if (step === 'Do') return doStep(narration, progress);
    noteSolved();
    return explainStep(current);
  });
}
