// What the judges say, whether the task is done, and what was done.

const verdictBox = document.getElementById('verdict');
const goalBox = document.getElementById('goal');
const hashBox = document.getElementById('hash');
const stepsBox = document.getElementById('steps');
const problemBox = document.getElementById('problem');

const complain = (text) => {
  problemBox.hidden = !text;
  problemBox.textContent = text;
};

const findingCard = (finding) => {
  const sides = make('ul', { className: 'sides' }, ...finding.sides.map((side) => make('li', { textContent: side })));
  const show = make('button', { type: 'button', className: 'link', textContent: `Show ${millis(finding.at)}` });
  show.addEventListener('click', () => goTo(finding.at));
  return make('article', { className: finding.claimed ? 'finding claimed' : 'finding' },
    make('h3', { textContent: `✕ Broken: ${finding.guarantee}` }),
    make('p', { textContent: finding.sentence }),
    ...(finding.sides.length > 0 ? [make('p', { className: 'dim', textContent: 'These observations contradict each other:' }), sides] : []),
    make('p', { className: 'dim' },
      finding.claimed ? 'The implementation claims this guarantee, so this is a bug. ' : 'The implementation does not claim this guarantee. ', show));
};

let shownVerdict = '';

const showVerdict = () => {
  const known = findings.filter((finding) => finding.at <= game.now);
  const isOver = game.repaired !== null && isLatest();
  const key = `${game.turn} ${known.map((finding) => finding.guarantee)} ${isOver}`;
  if (key === shownVerdict) return;
  shownVerdict = key;
  verdictBox.dataset.broken = known.map((finding) => finding.guarantee).join(',');
  if (known.length > 0) {
    verdictBox.replaceChildren(...known.map(findingCard));
    return;
  }
  const told = isOver ? 'All faults are repaired, and every guarantee held.' : 'Every guarantee holds so far.';
  verdictBox.replaceChildren(make('p', { className: 'held', textContent: `✓ ${told}` }));
};

const alarm = document.getElementById('alarm');

/** Says what is broken amid the nodes, at the moment at which it shows. */
const showAlarm = () => {
  const finding = game.plays ? undefined : findings.find((one) => one.at === game.now);
  alarm.hidden = !finding;
  alarm.replaceChildren(...(finding ? [
    make('strong', { textContent: `✕ Broken: ${finding.guarantee}` }),
    make('span', { textContent: finding.sentence }),
  ] : []));
};

const goalWords = ({ breaks, reaches }) => {
  if (breaks) return `break this guarantee: ${breaks}`;
  return reaches ? `reach this state: ${reaches}` : '';
};

/** Guarantees that the judges ask about only when all is repaired. */
const AFTER_REPAIR = ['durability', 'convergence', 'leader agreement', 'highest leads', 'deadlock freedom'];

const showGoal = () => {
  const goal = goalWords(game.about);
  goalBox.hidden = !goal;
  if (!goal) return;
  const { breaks } = game.about;
  const isMet = breaks ? findings.some((it) => it.guarantee === breaks && it.at <= game.now)
    : momentAt(game.now)?.met === true;
  const more = AFTER_REPAIR.includes(breaks) ? ' This guarantee is checked after you press “Repair all and judge”.' : '';
  const words = isMet ? `✓ Done: ${goal}` : `Goal: ${goal}.${more}`;
  if (goalBox.textContent === words) return;
  goalBox.textContent = words;
  goalBox.dataset.met = isMet ? 'yes' : 'no';
  if (isMet) noteSolved();
};

/** The hash of all that has happened, as `cargo xtask conformance` prints it. */
const showHash = () => {
  const moment = momentAt(game.now);
  const isExact = moment?.at === game.now;
  hashBox.textContent = isExact ? `event-log hash ${moment.hash}` : 'event-log hash: shown while paused';
  hashBox.dataset.hash = isExact ? moment.hash : '';
};

const onSteps = () => {
  document.getElementById('task').textContent = game.about.task ?? hint();
  stepsBox.replaceChildren(...game.steps.map((step) => {
    const when = make('button', { type: 'button', className: 'link when', textContent: millis(step.at).replace(/\..* /, ' ') });
    when.title = 'Go back to this moment';
    when.addEventListener('click', () => goTo(step.at));
    return make('li', {}, when, ` ${stepWords(step)}`);
  }));
  if (game.steps.length === 0) stepsBox.append(make('li', { className: 'dim', textContent: 'No actions yet.' }));
  stepsBox.scrollTop = stepsBox.scrollHeight;
};

