// Derives the progress of a lesson from the student's steps, so that undo and rewind need no separate state.
/* exported lessonProgress */

/**
 * @typedef {object} Progress
 * @property {number} stage The index of the current stage.
 * @property {'act' | 'watch' | 'over'} phase
 * @property {number} until The time at which the `watch` phase ends, or infinity.
 * @property {boolean} deviates Whether the student has done something that the solution does not do.
 */

/**
 * @param {Step} one
 * @param {Step} other
 * @returns {boolean} Whether the steps are equal except for their times.
 */
function isSameAction(one, other) {
  const fields = Object.keys({ ...one, ...other }).filter((field) => field !== 'at');
  return JSON.stringify(one, fields) === JSON.stringify(other, fields);
}

/**
 * @param {Step[]} steps
 * @param {number | null} at The time of the final repair, if any.
 * @returns {Step[]}
 */
function withRepair(steps, at) {
  return at === null ? steps : [...steps, { do: 'repair', at }];
}

/**
 * Returns the progress at the displayed time. The solution's steps with equal times form one stage. After the student
 * has made the steps of a stage, the run continues for as long as it does in the solution.
 * @param {boolean} exact Whether a step counts only at the time that it has in the solution.
 * @returns {Progress}
 */
function lessonProgress(exact) {
  const { steps, span, repairs } = game.about;
  const solution = withRepair(steps, repairs ? span : null);
  const starts = [...new Set(solution.map((step) => step.at))];
  const made = withRepair(game.steps, game.repaired).filter((step) => step.at <= game.now);
  /** @type {(step: Step, wanted: Step) => boolean} */
  const matches = (step, wanted) => isSameAction(step, wanted) && (!exact || step.at === wanted.at);
  const deviates = made.some((step) => !solution.some((wanted) => matches(step, wanted)));
  let next = 0;
  for (const [stage, start] of starts.entries()) {
    const found = solution.filter((wanted) => wanted.at === start)
      .map((wanted) => made.findIndex((step, index) => index >= next && matches(step, wanted)));
    if (found.includes(-1)) return { stage, phase: 'act', until: Infinity, deviates };
    next = Math.max(...found) + 1;
    const until = made[next - 1].at + (starts[stage + 1] ?? span) - start;
    if (game.now < until) return { stage, phase: 'watch', until, deviates };
  }
  const isRecovering = game.repaired !== null && !isLatest();
  return { stage: starts.length - 1, phase: isRecovering ? 'watch' : 'over', until: Infinity, deviates };
}
